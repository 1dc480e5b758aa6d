/** Partitions and lost responses. */
import assert from 'node:assert/strict'
import { after, describe, type TestContext, test } from 'node:test'
import { setTimeout as sleep } from 'node:timers/promises'
import { virtualEnvironment } from '../../../lab/simulation/index.js'
import { createLeases, systemEnvironment } from '../../../src/index.js'
import type { Clock } from '../../../src/runtime/environment.js'
import { createContainer, createSequential, deleteNode } from '../../../src/stores/zookeeper/client/messages.js'
import { encodeData, hashOwner, keyPath } from '../../../src/stores/zookeeper/keys.js'
import { zookeeperStore } from '../../../src/stores/zookeeper.js'
import { deferred } from '../../../src/util/async.js'
import { type TcpProxy, tcpProxy } from '../../../src/verification/faults/index.js'
import { RequestGate } from '../../support/checks/every-step.js'
import { plainClaim } from '../../support/core/claims.js'
import { zookeeperServer } from '../../support/servers/zookeeper.js'
import { until } from '../../support/waiting/until.js'
import { measurePartitions } from '../../support/zookeeper/partition.js'
import { rawClient } from '../../support/zookeeper/raw.js'

const TICK_MS = 500
const server = await zookeeperServer({ tickMs: TICK_MS })
after(() => server.end())
const call = () => ({ signal: new AbortController().signal })

/** Creates a store behind a fault proxy, and a direct client that lists one key's znodes. */
async function setUp(t: TestContext, name: string, sessionTimeoutMs = 8_000, environment = systemEnvironment()) {
  const [link, other] = [await tcpProxy({ port: server.port }), await tcpProxy({ port: server.port })]
  const servers = name === 'late' ? `127.0.0.1:${link.port},127.0.0.1:${other.port}` : `127.0.0.1:${link.port}`
  const store = zookeeperStore({ servers, sessionTimeoutMs, environment })
  const admin = await rawClient(server)
  const key = { namespace: 'losses', name }
  // Create the parent znode first, so that the acquire under test needs only one request.
  const warm = plainClaim('warm', { key, ttlMs: sessionTimeoutMs })
  await store.acquire(warm, call())
  await store.release(warm, call())
  const nodes = () => admin.children(keyPath('/holdfast', key))
  t.after(async () => {
    link.heal()
    await Promise.all([store.close(), admin.close()])
    await Promise.all([link.close(), other.close()])
  })
  return { link, other, store, key, nodes, admin }
}

/** Resolves once the next request has passed. Its reply is held back until `heal()`. */
async function holdReplies(link: TcpProxy): Promise<void> {
  const before = link.counts.requestBytes
  // The delay outlasts the polling interval, and timers keep their order after a stall.
  link.delay({ replies: 300 })
  await until('the request is sent', async () => link.counts.requestBytes > before)
  link.hang()
}

describe('ZooKeeper: losses', { concurrency: true }, () => {
  test('B181: a partitioned holder loses the lease before the server frees the key', async () => {
    for (const { stoppedMs, freedMs } of await measurePartitions(server, 12 * TICK_MS, 4))
      assert.ok(stoppedMs < freedMs, `stopped after ${stoppedMs} ms, and freed after ${freedMs}`)
  })

  for (const operation of ['acquire', 'renew']) {
    test(`${operation} does not confirm a lease that expired while the response was in transit`, async (t) => {
      // Expiry timers fire only when the test advances the clock.
      const environment = virtualEnvironment(1)
      const { link, store, key, nodes } = await setUp(t, `expired ${operation}`, 8_000, environment)
      const claim = plainClaim('o', { key, ttlMs: 200 })
      const { fence } = await store.acquire(claim, call())
      await environment.advance(199)
      const sent = holdReplies(link)
      const pending = store[operation]({ ...claim, fence }, call())
      await sent
      await environment.advance(2)
      link.heal()
      if (operation === 'renew') assert.deepEqual(await pending, { kind: 'lost', reason: 'expired' })
      else await assert.rejects(pending, /expired or was deleted/)
      await until('the znode is deleted', async () => (await nodes()).length === 0)
    })
  }

  test('a waiter that collects its turn late is granted no more than its session has left', async (t) => {
    const environment = virtualEnvironment(1)
    const { store, key } = await setUp(t, 'collected', 8_000, environment)
    const [holder, waiter] = ['holder', 'waiter'].map((owner) => plainClaim(owner, { key, ttlMs: 8_000, queue: true }))
    for (const claim of [holder, waiter]) await store.acquire(claim, call())
    const turn = deferred()
    await store.watch(waiter, turn.resolve, call())
    await Promise.all([store.release(holder, call()), turn.promise])
    environment.clock.block(500)
    const { ttlMs } = await store.acquire(waiter, call())
    assert.ok(ttlMs <= 7_500, `${ttlMs} ms were granted`)
  })

  for (const isFirst of [false, true]) {
    const when = isFirst ? 'before it collects its turn late' : 'while it waits'
    test(`a waiter whose znode is deleted ${when} does not become a second holder`, async (t) => {
      const environment = virtualEnvironment(1)
      const { store, key, nodes, admin } = await setUp(t, `deleted ${when}`, 8_000, environment)
      const claims = ['holder', 'waiter', 'next'].map((owner) => plainClaim(owner, { key, ttlMs: 8_000, queue: true }))
      const [holder, waiter, next] = claims
      for (const claim of claims) await store.acquire(claim, call())
      const name = (await nodes()).find((each) => each.startsWith(hashOwner(waiter.owner)))
      const deleteWaiter = () => admin.send(deleteNode(`${keyPath('/holdfast', key)}/${name}`))
      const hinted = deferred()
      await store.watch(waiter, hinted.resolve, call())
      if (!isFirst) await deleteWaiter()
      await Promise.all([store.release(holder, call()), hinted.promise])
      if (isFirst) await deleteWaiter()
      await until('the next waiter is granted', async () => (await store.acquire(next, call())).kind === 'granted')
      // After half of the session timeout, the store no longer relies on the position that it has read.
      if (isFirst) environment.clock.block(4_500)
      const outcome = await store.acquire(waiter, call()).catch(({ effect }) => effect)
      assert.equal(outcome.kind ?? outcome, isFirst ? 'unknown' : 'held')
    })
  }

  test('a waiter whose entry has expired is not granted while its znode is being deleted', async (t) => {
    const environment = virtualEnvironment(1)
    const { link, store, key, nodes } = await setUp(t, 'expired waiter', 8_000, environment)
    const [holder, waiter] = ['holder', 'waiter'].map((owner) => plainClaim(owner, { key, ttlMs: 1_000, queue: true }))
    for (const claim of [holder, waiter]) await store.acquire(claim, call())
    const turn = deferred()
    await store.watch(waiter, turn.resolve, call())
    await Promise.all([store.release(holder, call()), turn.promise])
    await environment.advance(999)
    link.hang()
    await environment.advance(2)
    await assert.rejects(store.acquire(waiter, call()), /expired or was deleted/)
    link.heal()
    await until('the znode is deleted', async () => (await nodes()).length === 0)
  })

  test('a revocation reaches the successor if the key changes hands before any of its requests', async (t) => {
    const { store, key } = await setUp(t, 'revoked')
    const gate = new RequestGate()
    const proxy = await gate.proxy(server.port)
    // On a virtual clock, the operator sends no pings, which would count as requests.
    const operator = zookeeperStore({ servers: `127.0.0.1:${proxy.port}`, environment: virtualEnvironment(2) })
    t.after(() => operator.close().then(() => proxy.close()))
    await operator.inspect(key, call())
    await gate.atEveryStep(async (step) => {
      const [first, next] = ['first', 'next'].map((owner) => plainClaim(`${owner} ${step}`, { key, ttlMs: 8_000 }))
      await store.acquire(first, call())
      return {
        operation: () => operator.revoke(key, { force: false }, call()),
        interrupt: () => store.release(first, call()).then(() => store.acquire(next, call())),
        async check(outcome) {
          assert.deepEqual([outcome.value?.kind, (await store.inspect(key, call()))?.state], ['refusing', 'revoked'])
          for (const claim of [first, next]) await store.release(claim, call())
        },
      }
    })
  })

  test('a create that is resent after another client restored the parent leaves one znode', async (t) => {
    const { link, store, key, nodes, admin } = await setUp(t, 'restored')
    const claim = (owner: string, name: string) =>
      plainClaim(owner, { key: { ...key, name }, ttlMs: 8_000, queue: true })
    await store.acquire(claim('first', 'batched'), call())
    // The server removes empty containers in the same way.
    await admin.send(deleteNode(keyPath('/holdfast', key)))
    const sent = holdReplies(link)
    // Both creates go into one batch, which fails.
    const outcomes = Promise.all([key.name, 'batched'].map((name) => store.acquire(claim(name, name), call())))
    await sent
    await admin.send(createContainer(keyPath('/holdfast', key), 'anyone')).catch(() => {})
    link.heal()
    assert.deepEqual([(await outcomes)[0]?.kind, (await nodes()).length], ['granted', 1])
  })

  test('B173: a znode whose create response was lost is adopted, not duplicated', async (t) => {
    const { link, store, key, nodes } = await setUp(t, 'adopted')
    link.loseReplies()
    const claim = plainClaim('o', { key, ttlMs: 4_000, queue: true })
    const acquiring = store.acquire(claim, call()).catch(() => null)
    await until('the znode exists', async () => (await nodes()).length === 1)
    const made = await nodes()
    link.heal()
    // If the store's own retry failed too, call again, as the core would.
    const outcome = (await acquiring) ?? (await store.acquire(claim, call()))
    assert.equal(outcome.kind, 'granted')
    assert.deepEqual(await nodes(), made)
    assert.equal((await store.release({ key, owner: 'o' }, call())).kind, 'released')
    assert.deepEqual(await nodes(), [])
  })

  test('concurrent acquires by one owner create one znode, regardless of process uptime', async (t) => {
    const system = systemEnvironment()
    const clock: Clock = {
      now: () => system.clock.now() + 3_600_000,
      wall: () => system.clock.wall(),
      timer: (...args) => system.clock.timer(...args),
    }
    const { store, key, nodes } = await setUp(t, 'twice', 4_000, { ...system, clock })
    const claim = plainClaim('o', { key, ttlMs: 4_000, queue: true })
    const acquiring = [store.acquire(claim, call()), store.acquire(claim, call())]
    assert.equal((await acquiring[0])?.kind, 'granted')
    // Release while the second acquire is still in flight.
    await Promise.all([store.release(claim, call()), Promise.allSettled(acquiring)])
    await sleep(100)
    assert.deepEqual(await nodes(), [])
  })

  test('B173: cancelling a waiter during the create leaves no znode', async (t) => {
    const { link, store, key, nodes } = await setUp(t, 'cancelled')
    const leases = createLeases(store, { namespace: key.namespace, ttlMs: 4_000 })
    link.loseReplies()
    const cancel = new AbortController()
    const rejected = assert.rejects(leases.acquire(key.name, { waitMs: 30_000, signal: cancel.signal }))
    await until('the znode exists', async () => (await nodes()).length === 1)
    cancel.abort(new Error('enough'))
    await rejected
    link.heal()
    await until('the znode is deleted', async () => (await nodes()).length === 0)
  })

  test('B172: a lost release is retried in the background', async (t) => {
    const { link, store, key, nodes } = await setUp(t, 'released')
    assert.equal((await store.acquire(plainClaim('o', { key, ttlMs: 4_000 }), call())).kind, 'granted')
    link.loseRequests()
    const controller = new AbortController()
    const released = store.release({ key, owner: 'o' }, { signal: controller.signal })
    setTimeout(() => controller.abort(), 100)
    await assert.rejects(released, { name: 'StoreError', effect: 'unknown' })
    assert.equal((await nodes()).length, 1)
    link.heal()
    await until('the znode is deleted', async () => (await nodes()).length === 0)
  })

  test('a release that found no server and succeeded in the background is not mistaken for a loss', async (t) => {
    const { link, store, key, nodes } = await setUp(t, 'unreachable')
    const leases = createLeases(store, { namespace: key.namespace, ttlMs: 8_000, callTimeoutMs: 500 })
    const lease = await leases.acquire(key.name)
    link.refuse()
    link.cut()
    // A request can still be written to the broken connection, and would then have an unknown effect for that reason.
    await assert.rejects(store.inspect(key, { signal: AbortSignal.timeout(500) }))
    assert.equal(await lease.release(), 'unknown')
    link.heal()
    await store.inspect(key, call())
    await until('the znode is deleted', async () => (await nodes()).length === 0)
    assert.equal(await lease.release(), 'released')
  })

  test('fails over from a slow server, and late requests on the old connection have no effect', async (t) => {
    const { link, other, store, key, nodes } = await setUp(t, 'late')
    const used = link.open > 0 ? link : other
    used.delay({ requests: 5_000 })
    const startedAt = performance.now()
    const claim = plainClaim('o', { key, ttlMs: 8_000, queue: true })
    assert.equal((await store.acquire(claim, call())).kind, 'granted')
    assert.ok((used === link ? other : link).open > 0, 'the other server was not used')
    while (performance.now() - startedAt < 5_500) {
      await sleep(500)
      assert.equal((await store.acquire(claim, call())).kind, 'granted')
      assert.equal((await nodes()).length, 1)
    }
    await store.release(claim, call())
    assert.deepEqual(await nodes(), [])
  })

  test('B171: a znode of an earlier session is not adopted, even with the same owner', async (t) => {
    const [before, now] = [await setUp(t, 'dying', 6_000), await setUp(t, 'dying', 6_000)]
    const { key } = now
    const claim = plainClaim('o', { key, ttlMs: 6_000, queue: true })
    assert.equal((await before.store.acquire(claim, call())).kind, 'granted')
    before.link.hole()
    const outcome = await now.store.acquire(claim, call())
    assert.equal(outcome.kind, 'held')
    assert.deepEqual(new Set((await now.nodes()).map((name) => name.slice(0, 32))), new Set([hashOwner('o')]))
    await until('the key is granted', async () => (await now.store.acquire(claim, call())).kind === 'granted')
    assert.equal((await now.nodes()).length, 1)
  })

  test("B171: another session's znode is not adopted after the response to a create was lost", async (t) => {
    const { link, store, key, nodes, admin } = await setUp(t, 'other session')
    const parentPath = keyPath('/holdfast', key)
    await admin.send(createContainer(parentPath, 'anyone')).catch(() => {})
    await admin.send(createSequential(`${parentPath}/${hashOwner('o')}-`, encodeData(''), 'anyone'))
    link.loseReplies()
    const claim = plainClaim('o', { key, ttlMs: 8_000, queue: true })
    const acquiring = store.acquire(claim, call()).catch(() => null)
    await until('the second znode exists', async () => (await nodes()).length === 2)
    // The response may not have reached the proxy yet.
    link.cut()
    link.heal()
    assert.equal(((await acquiring) ?? (await store.acquire(claim, call()))).kind, 'held')
  })
})
