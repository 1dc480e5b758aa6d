/** Calls that programs bring along from other lock libraries. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { inspect } from 'node:util'
import { virtualEnvironment } from '../../../lab/simulation/index.js'
import { createLeases, sleep } from '../../../src/index.js'
import { schedule } from '../../../src/jobs/schedule/index.js'
import { memoryServer } from '../../../src/stores/memory.js'
import { quorumStore } from '../../../src/stores/quorum.js'
import { faultyStore } from '../../../src/verification/faults/index.js'
import { testLeases } from '../../../src/verification/testing/index.js'
import { OPTION_NAMES } from '../../support/core/option-names.js'

function setUp(seed = 1) {
  const env = virtualEnvironment(seed)
  const server = memoryServer({ environment: env, detachable: true })
  const warnings: string[] = []
  const open = (store = server.connect()) =>
    createLeases(store, { environment: env, onWarning: ({ code }) => warnings.push(code) })
  const lead = ({ signal }) => sleep(env.clock, 1e6, { signal })
  return { env, server, warnings, open, lead, run: env.runUntil }
}

for (const [kind, acquire] of Object.entries({
  'a lease': (leases) => leases.acquire('k'),
  'a write lease': (leases) => leases.readWrite('k').write.acquire(),
  'a read lease': (leases) => leases.readWrite('k').read.acquire(),
}))
  test(`renew(duration) on ${kind} rejects, unless the TTL covers the duration`, async () => {
    const { open, run, warnings } = setUp()
    const lease = await run(acquire(open()))
    for (const duration of [60_000, { ttlMs: 60_000 }, '1m'])
      await assert.rejects(lease.renew(duration), { name: 'TypeError', message: /TTL of 10000 ms. Set ttlMs/ })
    for (const argument of [undefined, null, 10_000, 3, 'progress', { rows: 60_000 }]) await run(lease.renew(argument))
    assert.deepEqual([warnings, Math.ceil(lease.remainingMs / 1_000)], [[], 10])
  })

test('a revocation by token frees that lease or writer, and leaves every other one whole', async () => {
  const { env, open, run } = setUp()
  const [leases, operator] = [open(), open()]
  const fences = [1n]
  const seen = new Set()
  for (let round = 0; round < 30; round++) {
    const isWriter = env.random.next() < 0.5
    const lease = await run(isWriter ? leases.readWrite('k').write.acquire() : leases.acquire('k'))
    const fence = env.random.next() < 0.5 ? lease.fence : env.random.pick(fences)
    fences.push(lease.fence)
    const { kind } = await run(operator.revoke('k', { force: true, fence }))
    assert.equal(kind, fence === lease.fence ? 'freed' : 'absent')
    if (kind === 'absent') await run(lease.renew())
    else assert.ok((await run(operator.readWrite('k').write.tryRun(() => true))).value)
    await run(lease.release())
    seen.add(`${isWriter} ${kind}`)
  }
  assert.equal(seen.size, 4)
})

test('a token that cannot be checked revokes nothing', async () => {
  const { open, run, server, warnings } = setUp()
  const lease = await run(open().acquire('k'))
  const { fence } = lease
  await assert.rejects(open().revoke('k', { fence }), /fence requires force/)
  for (const wrong of [0n, -1n, 1, '1', null])
    await assert.rejects(open().revoke('k', { force: true, fence: wrong }), /Error: fence /)
  const store = server.connect()
  const older = open({ ...store, revokeGrant: undefined })
  await assert.rejects(older.revoke('k', { force: true, fence }), { code: 'ERR_LEASE_UNSUPPORTED' })
  const inspect = (...args) => store.inspect(...args).then((found) => found && { ...found, fenceIsEstimate: true })
  await run(open({ ...store, inspect }).revoke('k', { force: true, fence: fence + 1n }))
  assert.deepEqual(warnings, ['HOLDFAST_NOT_REVOKED'])
  await run(lease.renew())
})

test('a store that cannot compare tokens causes a warning', async () => {
  const { open, run, server, warnings } = setUp()
  const { fence } = await run(open().acquire('k'))
  const operator = open({ ...server.connect(), revokeGrant: async () => ({ kind: 'asked' }) })
  assert.equal((await run(operator.revoke('k', { force: true, fence }))).kind, 'asked')
  assert.deepEqual(warnings, ['HOLDFAST_NOT_REVOKED'])
})

for (const operation of ['inspect', 'revoke'])
  test(`a quorum awaits a slow ${operation} if another member cannot compare tokens`, async () => {
    const { env, open, run } = setUp()
    const servers = [1, 2, 3].map(() => memoryServer({ environment: env }))
    const connect = () => servers.map((each) => faultyStore(each.connect(), { clock: env.clock }))
    const join = (members) => open(quorumStore(members, { environment: env, allowLocalMembers: true }))
    await run(join(connect()).acquire('k'))
    const [near, far, tokenless] = connect()
    const inspect = (...args) => tokenless.inspect(...args).then((found) => found && { ...found, fence: 0n })
    const operator = join([near, far, { ...tokenless, inspect, revokeGrant: async () => ({ kind: 'asked' }) }])
    const { fence } = await run(operator.inspect('k'))
    far.delayReplies(120, operation)
    assert.equal((await run(operator.revoke('k', { force: true, fence }))).kind, 'freed')
    assert.equal(await run(join(connect()).inspect('k')), null)
  })

for (const roundTripMs of [1, 60, 200])
  test(`a contender that gives up does not decide the first result, at ${roundTripMs} ms`, async () => {
    const { env, open, run, lead, server } = setUp()
    const contender = await run(open().acquire('k'))
    const store = faultyStore(server.connect(), { clock: env.clock })
    store.delayReplies(roundTripMs)
    const election = open(store).elect('k', lead)
    await env.advance(2 * roundTripMs)
    void contender.release()
    assert.equal(await run(election.firstResult), true)
  })

test('every candidate learns its first result, also one that is queued in its process', async () => {
  const { open, run, lead, server } = setUp()
  const shared = open({ ...server.connect(), tuning: { maxWaitersPerKey: 1 } })
  const elections = [open(), open(), shared, shared].map((leases) => leases.elect('k', lead))
  const results = elections.map(async (each) => [await each.firstResult, each.isLeader].join())
  assert.deepEqual(await run(Promise.all(results), 500), ['true,true', ...Array(3).fill('false,false')])
})

test('on a quorum, one of several candidates wins the first campaign', async () => {
  const { env, open, run, lead } = setUp()
  const servers = [1, 2, 3].map(() => memoryServer({ environment: env }))
  const connect = () =>
    quorumStore(
      servers.map((each) => each.connect()),
      { environment: env, allowLocalMembers: true },
    )
  const results = [1, 2, 3].map(() => open(connect()).elect('k', lead).firstResult)
  assert.deepEqual((await run(Promise.all(results), 5_000)).sort(), [false, false, true])
})

test('an outage is not a first result, but stopping is', async () => {
  const { env, open, run, lead, server } = setUp()
  const store = faultyStore(server.connect(), { clock: env.clock })
  store.fail('none')
  const [kept, stopped] = ['a', 'b'].map((key) => open(store).elect(key, lead))
  await env.advance(20_000)
  void stopped.stop()
  store.heal()
  const aborted = open().elect('c', { signal: AbortSignal.abort() }, lead)
  assert.deepEqual(await run(Promise.all([kept, stopped, aborted].map((each) => each.firstResult))), [
    true,
    false,
    false,
  ])
})

test('options that are undefined have the same effect as absent ones', async () => {
  async function play(unset) {
    const { environment, ...options } = unset('createLeases')
    const events = []
    const { leases, runUntil, advance, close } = testLeases({ ...options, observe: (event) => events.push(event) })
    const lease = await runUntil(leases.acquire('a', unset('acquire')))
    events.push(JSON.stringify(await runUntil(leases.inspect('a'))))
    await runUntil(leases.adopt(await runUntil(lease.detach()), unset('adopt')))
    events.push(await runUntil(leases.revoke('a', unset('revoke'))))
    await runUntil(leases.once('b', { ...unset('once'), slot: 's' }, () => {}))
    await runUntil(leases.runAll(['c', 'd'], unset('acquire'), () => {}))
    await runUntil(leases.semaphore('e', { limit: 2 }).runMany(2, unset('acquire'), () => {}))
    await runUntil(leases.readWrite('f', unset('readWrite')).read.run(unset('acquire'), () => {}))
    leases.elect('g', unset('elect'), (term) => term.release())
    schedule(leases, 'h', { ...unset('schedule'), cron: '* * * * * *' }, () => events.push('ran'))
    await advance(2_500)
    await runUntil(leases.triggerJob('h', unset('triggerJob')))
    await runUntil(leases.pauseJob('h', unset('pauseJob')))
    await runUntil(leases.close(unset('close')))
    await close()
    assert.ok(events.includes('ran'))
    // Each call of testLeases() has higher tokens, so they are counted from the first.
    const text = inspect(events, { depth: null, maxArrayLength: null, breakLength: Number.POSITIVE_INFINITY })
    return text.replace(/\d{16}/g, (token) => String(BigInt(token) - lease.fence))
  }
  const allUndefined = (list) => Object.fromEntries(OPTION_NAMES[list].map((name) => [name, undefined]))
  assert.deepEqual(await play(allUndefined), await play(() => ({})))
})
