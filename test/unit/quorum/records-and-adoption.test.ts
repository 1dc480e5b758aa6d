import assert from 'node:assert/strict'
import { sleep } from '../../../src/runtime/environment.js'
import type { HeldRef, Store } from '../../../src/store.js'
import { call, hold, key, unevenServers } from './fixture.js'
import { virtualTest } from './virtual-test.js'

type Quorum = Required<Store>

const write = async (store: Quorum, held: HeldRef, value: string) =>
  (await store.writeRecord(held, { value, retainMs: 60_000 }, call)).kind

/** Reads and replaces the record under a new lease, and returns the values read. */
async function replace(store: Quorum, value: string): Promise<string[]> {
  const held = await hold(store, value)
  const outcome = await store.readRecord(held, call)
  assert.ok(outcome.kind === 'read')
  assert.equal(await write(store, held, value), 'written')
  await store.release(held, call)
  return outcome.values.toSorted()
}

/** Detaches a lease, and returns a function that adopts it. */
async function detach(store: Quorum, held: HeldRef) {
  const state = await store.detach(held, call)
  return async (adopter: Quorum, newOwner: string) =>
    (await adopter.adopt({ ...held, state, newOwner, life: 'outlives-process' }, call)).kind
}

virtualTest('a read returns the last write although each holder misses a different member', async (environment) => {
  const { connect } = await unevenServers(environment)
  const [one, two, three] = [connect(), connect(), connect()]
  for (const link of [one.a, two.b, three.c]) link.fail('none')
  assert.deepEqual(await replace(one.store, '1'), [])
  assert.deepEqual(await replace(two.store, '2'), ['1'])
  assert.deepEqual(await replace(three.store, '3'), ['1', '2'])
})

virtualTest('a minority confirms neither a read nor a write', async (environment) => {
  const { store, a, b } = (await unevenServers(environment)).connect()
  const held = await hold(store, 'holder')
  a.hang()
  b.fail('none')
  await assert.rejects(store.readRecord(held, call), /no majority/)
  await assert.rejects(write(store, held, 'x'), { effect: 'unknown' })
})

virtualTest('a member that grants slightly late also gets the record', async (environment) => {
  for (const slow of ['a', 'b', 'c'] as const) {
    const client = (await unevenServers(environment)).connect()
    client[slow].delayReplies(40, 'acquire')
    await replace(client.store, 'x')
    assert.deepEqual(await replace(client[slow] as Store as Quorum, 'y'), ['x'])
  }
})

virtualTest("a revoked holder's late grant cannot overwrite its successor's record", async (environment) => {
  const { connect, owners } = await unevenServers(environment)
  const [stale, successor, reader] = [connect(), connect(), connect()]
  stale.c.hang('acquire')
  const held = await hold(stale.store, 'stale')
  await stale.store.readRecord(held, call)
  await successor.store.revoke(key, { force: true }, call)
  successor.a.fail('none')
  await replace(successor.store, 'new')
  stale.c.heal()
  await sleep(environment.clock, 1)
  assert.equal(owners()[2], 'stale')
  assert.equal(await write(stale.store, held, 'old'), 'lost')
  await stale.store.release(held, call)
  reader.b.fail('none')
  assert.deepEqual(await replace(reader.store, 'next'), ['new'])
})

virtualTest('detach waits for a repair, so that the adoption tolerates a failed member', async (environment) => {
  const { connect, owners } = await unevenServers(environment)
  const [first, second] = [connect(), connect()]
  first.c.fail('none', 'acquire')
  const held = await hold(first.store, 'old')
  await second.c.release(await hold(second.c, 'setup', 2n ** 61n), call)
  first.c.delayRequests(300, 'acquire')
  await first.store.renew(held, call)
  const adopt = await detach(first.store, held)
  await first.store.close()
  second.a.hang()
  assert.equal(await adopt(second.store, 'new'), 'renewed')
  assert.deepEqual(owners(), ['old', 'new', 'new'])
})

virtualTest('of two adoptions that split the members, the loser releases its part', async (environment) => {
  const { connect, owners } = await unevenServers(environment)
  const [x, y] = [connect(), connect()]
  const held = await hold(x.store, 'old')
  const adopt = await detach(x.store, held)
  for (const link of [x.c, y.a, y.b]) link.delayRequests(10, 'renew')
  assert.deepEqual(await Promise.all([adopt(x.store, 'x'), adopt(y.store, 'y')]), ['renewed', 'lost'])
  assert.deepEqual(owners(), ['x', 'x', undefined])
  for (let i = 0; i < 5; i++) {
    await x.store.renew({ ...held, owner: 'x' }, call)
    await sleep(environment.clock, 3_000)
  }
  assert.deepEqual(owners(), ['x', 'x', 'x'])
})

virtualTest('three adoptions that get one member each all fail and free the key', async (environment) => {
  const { connect, owners } = await unevenServers(environment)
  const [x, y, z] = [connect(), connect(), connect()]
  const adopt = await detach(x.store, await hold(x.store, 'old'))
  for (const link of [x.b, x.c, y.a, y.c, z.a, z.b]) link.delayRequests(10, 'renew')
  x.a.delayReplies(200, 'renew')
  assert.deepEqual(await Promise.all([x, y, z].map(({ store }, i) => adopt(store, `${i}`))), ['lost', 'lost', 'lost'])
  assert.deepEqual(owners(), [undefined, undefined, undefined])
})

virtualTest('an adoption whose replies were lost can be repeated, but only by its owner', async (environment) => {
  const { connect } = await unevenServers(environment)
  const [x, y] = [connect(), connect()]
  const adopt = await detach(y.store, await hold(y.store, 'old'))
  for (const link of [x.a, x.b]) link.loseReplies('renew')
  await assert.rejects(adopt(x.store, 'x'), { effect: 'unknown' })
  assert.equal(await adopt(y.store, 'y'), 'lost')
  x.a.heal()
  assert.equal(await adopt(x.store, 'x'), 'renewed')
})

virtualTest('a refused adoption under the same owner token leaves a revoked lease in place', async (environment) => {
  const { connect, owners } = await unevenServers(environment)
  const { store } = connect()
  const adopt = await detach(store, await hold(store, 'old'))
  await store.revoke(key, { force: false }, call)
  assert.equal(await adopt(store, 'old'), 'lost')
  assert.deepEqual(owners(), ['old', 'old', 'old'])
})

virtualTest('a client that has only renewed a lease can release it', async (environment) => {
  const { connect, owners } = await unevenServers(environment)
  const held = await hold(connect().store, 'old')
  const { store } = connect()
  assert.equal((await store.renew(held, call)).kind, 'renewed')
  assert.equal((await store.release(held, call)).kind, 'released')
  assert.deepEqual(owners(), [undefined, undefined, undefined])
})
