/** The members' tokens for a lease differ, so the token that a quorum shows depends on who has replied. */
import assert from 'node:assert/strict'
import { createLeases } from '../../../src/index.js'
import { sleep } from '../../../src/runtime/environment.js'
import { memoryServer } from '../../../src/stores/memory.js'
import { quorumStore } from '../../../src/stores/quorum.js'
import { faultyStore } from '../../../src/verification/faults/index.js'
import { plainClaim } from '../../support/core/claims.js'
import { call, hold, key, unevenServers } from './fixture.js'
import { virtualTest } from './virtual-test.js'

/** The members are 60 ms away. A writer that never learns of its loss has reached the last one 400 ms late. */
async function deadWriter(environment, beforeInspect: (member: number) => unknown) {
  const { clock } = environment
  const servers = [...'abc'].map((name) => memoryServer({ environment: environment.machine(name) }))
  const warnings: string[] = []
  const open = (change = (member, _index) => member) => {
    const links = servers.map((server) => faultyStore(server.connect(), { clock }))
    for (const link of links) link.delayReplies(60)
    const store = quorumStore(links.map(change), { allowLocalMembers: true, environment })
    return {
      store,
      leases: createLeases(store, { environment, ttlMs: 600_000, onWarning: ({ code }) => warnings.push(code) }),
    }
  }
  const late = (member) => async (claim, each) => {
    await sleep(clock, 400)
    return member.acquire({ ...claim, fenceFloor: claim.fenceFloor + 400_000n }, each)
  }
  const writer = open((member, index) => (index === 2 ? { ...member, acquire: late(member) } : member))
  await writer.leases.readWrite('k').write.acquire({ heartbeat: false })
  await sleep(clock, 500)
  const operator = open((member, index) => ({
    ...member,
    inspect: (...args) => Promise.resolve(beforeInspect(index)).then(() => member.inspect(...args)),
  }))
  const canWrite = async () =>
    (
      await open()
        .leases.readWrite('k')
        .write.tryRun(() => {})
    ).ran
  return { ...operator, warnings, canWrite }
}

for (const share of [0.1, 0.3, 0.5])
  virtualTest(`a writer's slots are freed if ${share * 100}% of the replies are slow`, async (environment) => {
    const delay = () => environment.random.next() < share && sleep(environment.clock, 400)
    const { leases, warnings, canWrite } = await deadWriter(environment, delay)
    assert.equal((await leases.revoke('k', { force: true })).kind, 'freed')
    assert.deepEqual([await canWrite(), warnings], [true, []])
  })

virtualTest('slots that remain because a member fails during the revocation cause a warning', async (environment) => {
  let reads = 0
  const fail = (member: number) => member === 0 && ++reads > 64 && Promise.reject(new Error('down'))
  const { leases, warnings } = await deadWriter(environment, fail)
  await leases.revoke('k', { force: true })
  assert.deepEqual(warnings, ['HOLDFAST_WRITER_SLOTS'])
})

for (const slow of ['a', 'b', 'c']) {
  virtualTest(`the token that is shown without member ${slow} frees the lease`, async (environment) => {
    const servers = await unevenServers(environment)
    await hold(servers.connect().store, 'holder')
    const observer = servers.connect()
    observer[slow].delayReplies(400)
    const { fence } = await observer.store.inspect(key, call)
    assert.equal((await servers.connect().store.revokeGrant(key, fence, call)).kind, 'freed')
    await hold(servers.connect().store, 'next')
  })

  virtualTest(`a leftover's token spares a successor with its label if ${slow} is slow`, async (environment) => {
    const servers = await unevenServers(environment)
    const [former, next, operator] = [servers.connect(), servers.connect(), servers.connect()]
    const held = await hold(former.store, 'former')
    await sleep(environment.clock, 1_000)
    await Promise.all([former.b.release(held, call), former.c.release(held, call)])
    await hold(next.store, 'next')
    await sleep(environment.clock, 2_000)
    operator[slow].delayReplies(400)
    assert.equal((await operator.store.revokeGrant(key, held.fence, call)).kind, 'absent')
    assert.deepEqual(servers.owners(), ['former', 'next', 'next'])
  })
}

virtualTest('a late request spares a successor on a member that missed the revoked lease', async (environment) => {
  const servers = await unevenServers(environment)
  const [former, next, operator] = [servers.connect(), servers.connect(), servers.connect()]
  // This leaves the counters equal and ahead of the clock, so the member repeats the token that it missed.
  await former.store.release(await hold(former.store, 'setup', 2n ** 61n), call)
  former.c.loseRequests('acquire')
  const { fence } = await hold(former.store, 'former')
  await operator.store.inspect(key, call)
  operator.c.delayRequests(3_000)
  assert.equal((await operator.store.revokeGrant(key, fence, call)).kind, 'freed')
  next.b.loseRequests('acquire')
  await hold(next.store, 'next')
  await sleep(environment.clock, 4_000)
  await assert.rejects(hold(servers.connect().store, 'third'))
})

virtualTest('an attempt that counts a revoked vote has an old token, but is the only holder', async (environment) => {
  const servers = await unevenServers(environment)
  const [former, next] = [servers.connect(), servers.connect()]
  await Promise.all([former.store.probe(call), next.store.probe(call)])
  former.b.delayRequests(120)
  former.c.delayRequests(100)
  const attempt = hold(former.store, 'former')
  await sleep(environment.clock, 1)
  await next.store.revoke(key, { force: true }, call)
  next.c.loseRequests('acquire')
  const between = await hold(next.store, 'next')
  await next.store.writeRecord(between, { value: 'next', retainMs: 60_000 }, call)
  await next.store.release(between, call)
  const held = await attempt
  await sleep(environment.clock, 200)
  assert.equal((await former.store.renew(held, call)).kind, 'renewed')
  assert.ok(held.fence < between.fence, 'this exception to I6 has ended; remove it from the manual')
  assert.deepEqual((await former.store.readRecord(held, call)).values, ['next'])
  const third = await servers.connect().store.acquire(plainClaim('third', { key, ttlMs: 10_000 }), call)
  assert.equal(third.kind, 'held')
  await former.store.release(held, call)
  assert.ok((await hold(servers.connect().store, 'last')).fence > between.fence)
})
