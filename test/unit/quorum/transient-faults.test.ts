/** Members that are slow, hung or unsafe for a while: what it costs, and that the quorum recovers. */
import assert from 'node:assert/strict'
import { once } from 'node:events'
import { stat } from 'node:fs/promises'
import { test } from 'node:test'
import type { VirtualEnvironment } from '../../../lab/simulation/index.js'
import { createLeases, type Store, StoreUnsafeError, sleep } from '../../../src/index.js'
import { memoryServer, memoryStore } from '../../../src/stores/memory.js'
import { quorumStore } from '../../../src/stores/quorum.js'
import { markPermanent } from '../../../src/util/permanent-error.js'
import {
  delayReply,
  delayRequest,
  type FaultyStore,
  faultyStore,
  hang,
  pass,
  refuse,
} from '../../../src/verification/faults/index.js'
import { plainClaim } from '../../support/core/claims.js'
import { virtualTest } from './virtual-test.js'

const call = { signal: new AbortController().signal }
/** Each member is the arbiter of some of these. */
const KEYS = Array.from({ length: 8 }, (_, number) => `k${number}`)

/** Returns a function that connects a new client to the same servers. */
function cluster(environment: VirtualEnvironment, size = 3) {
  const servers = Array.from({ length: size }, (_, index) =>
    memoryServer({ environment: environment.machine(`${index}`) }),
  )
  return (ttlMs = 10_000) => {
    const members = servers.map((server) => faultyStore(server.connect(), { clock: environment.clock }))
    const store = quorumStore(members, { allowLocalMembers: true, environment })
    const leases = createLeases(store, { ttlMs, environment, onWarning: () => {} })
    return { members: members as [FaultyStore, FaultyStore, FaultyStore, ...FaultyStore[]], leases }
  }
}

for (const fault of [hang, refuse, delayReply(1_500)]) {
  virtualTest(`a minority with the fault "${fault.kind}" costs less than one member timeout`, async (environment) => {
    for (const size of [3, 5]) {
      const { members, leases } = cluster(environment, size)(1_000)
      await leases.inspect('k')
      for (const member of members.slice(0, (size - 1) / 2)) member.plan(() => fault)
      for (const key of KEYS) {
        const startedAt = environment.clock.now()
        await leases.run(key, { waitMs: 0 }, async (lease) => {
          await lease.renew()
          assert.ok(environment.clock.now() - startedAt < 50)
        })
      }
    }
  })
}

virtualTest('with one member hung, contenders get valid leases within their wait', async (environment) => {
  const connect = cluster(environment)
  const contend = async (key: string) => {
    const { members, leases } = connect(1_000)
    members[1].plan(() => hang)
    await leases.run(key, { waitMs: 3_000 }, async (lease) => {
      assert.ok(lease.remainingMs > 500)
      await sleep(environment.clock, 300)
    })
  }
  await Promise.all([...KEYS, ...KEYS, ...KEYS].map(contend))
})

virtualTest('with a majority hung, the loss is reported within the TTL and every call settles', async (environment) => {
  const { members, leases } = cluster(environment)(1_200)
  const startedAt = environment.clock.now()
  const elapsedMs = () => environment.clock.now() - startedAt
  const lease = await leases.acquire('held')
  for (const member of members.slice(1)) member.plan(() => hang)
  const [lostAt, refusedAt] = await Promise.all([
    once(lease.signal, 'abort').then(elapsedMs),
    assert.rejects(leases.acquire('k', { waitMs: 1_000 }), { code: 'ERR_LEASE_UNAVAILABLE' }).then(elapsedMs),
    assert.rejects(leases.inspect('k'), ({ errors }: { errors: unknown[] }) => errors.length === 3),
  ])
  assert.ok(lostAt < 1_200 && refusedAt <= 1_400, `lost after ${lostAt} ms, refused after ${refusedAt} ms`)
  await lease.release()
  assert.ok(elapsedMs() <= 1_800)
})

virtualTest('one delayed probe does not cost a member its vote', async (environment) => {
  const { members, leases } = cluster(environment)()
  for (const member of members) {
    const { probe } = member
    member.probe = async (options) => ({ ...(await probe(options)), serverTimeMs: environment.clock.wall() })
  }
  members[0].plan((operation, count) => (operation === 'probe' && count === 1 ? delayRequest(2_000) : pass))
  await leases.inspect('k')
  await sleep(environment.clock, 2_100)
  members[1].plan(() => refuse)
  await leases.run('k', { waitMs: 0 }, (lease) => lease.assertHeld())
})

virtualTest('a wait outlasts an unsafe majority, and a late release does not free its lease', async (environment) => {
  const connect = cluster(environment)
  const [waiter, rival] = [connect(), connect()]
  await waiter.leases.run('earlier', () => {})
  const [first, second, third] = waiter.members
  const { acquire } = second
  for (const member of [second, third]) member.acquire = () => Promise.reject(new StoreUnsafeError('it is a replica'))
  first.plan((operation) => (operation === 'release' ? delayRequest(3_000) : pass))
  environment.clock.timer(10, () => Object.assign(second, { acquire }))
  const leases = await Promise.all(KEYS.map((key) => waiter.leases.acquire(key, { heartbeat: false, waitMs: 60_000 })))
  await sleep(environment.clock, 3_100)
  for (const lease of leases) {
    assert.equal(await rival.leases.tryAcquire(lease.key), null)
    assert.ok(lease.held)
  }
})

virtualTest('a wait ends if a majority is permanently unsafe, or two members are one server', async (environment) => {
  const faults: Partial<Store>[] = [
    { acquire: () => Promise.reject(markPermanent(new StoreUnsafeError('the version is too old'))) },
    { probe: async () => ({ id: 'same', incarnation: '1', traits: memoryStore().traits, findings: [] }) },
  ]
  for (const fault of faults) {
    const { members, leases } = cluster(environment)()
    const holder = await leases.acquire('k')
    for (const member of members.slice(1)) Object.assign(member, fault)
    await sleep(environment.clock, 15_000)
    const startedAt = environment.clock.now()
    await assert.rejects(leases.acquire('other', { waitMs: 60_000 }), { code: 'ERR_LEASE_UNSAFE' })
    assert.ok(environment.clock.now() - startedAt < 1_000)
    await holder.release()
  }
})

test('replies that arrive while the event loop is blocked are counted', async () => {
  const members = [memoryStore(), memoryStore(), memoryStore()].map(
    (member): Store => ({ ...member, renew: (held, options) => stat('.').then(() => member.renew(held, options)) }),
  )
  const store = quorumStore(members, { allowLocalMembers: true, memberTimeoutMs: 500 })
  const claim = plainClaim('owner', { ttlMs: 60_000 })
  const grant = await store.acquire(claim, call)
  assert.ok(grant.kind === 'granted')
  // After this phase of the event loop, timers run before I/O is polled.
  await new Promise(setImmediate)
  const renewal = store.renew({ ...claim, fence: grant.fence }, call)
  Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 1_200)
  assert.equal((await renewal).kind, 'renewed')
  await store.close()
})
