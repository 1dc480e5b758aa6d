/** Holders that die, fall silent, or do not hear what became of their requests. */
import assert from 'node:assert/strict'
import { after, describe, type TestContext, test } from 'node:test'
import { setTimeout as sleep } from 'node:timers/promises'
import { tcpProxy } from '../../../src/faults/index.js'
import { createLeases, systemEnvironment } from '../../../src/index.js'
import type { Clock } from '../../../src/runtime/environment.js'
import { hashOwner, keyPath } from '../../../src/stores/zookeeper/keys.js'
import { zookeeperStore } from '../../../src/stores/zookeeper.js'
import { plainClaim } from '../../support/claims.js'
import { zookeeperServer } from '../../support/servers/zookeeper.js'
import { until } from '../../support/until.js'
import { rawClient } from '../../support/zookeeper/raw.js'
import { silences, takeOvers } from '../../support/zookeeper/take-over.js'

const TICK_MS = 500
const server = await zookeeperServer({ tickMs: TICK_MS })
after(() => server.end())
const call = () => ({ signal: new AbortController().signal })

/** A store on a line that can break, and an administrator who sees the nodes of one key. */
async function bench(t: TestContext, name: string, sessionTimeoutMs = 8_000, environment = systemEnvironment()) {
  const [link, other] = [await tcpProxy({ port: server.port }), await tcpProxy({ port: server.port })]
  const servers = name === 'late' ? `127.0.0.1:${link.port},127.0.0.1:${other.port}` : `127.0.0.1:${link.port}`
  const store = zookeeperStore({ servers, sessionTimeoutMs, environment })
  const admin = await rawClient(server)
  const key = { namespace: 'losses', name }
  // Its folder is there, so that one request is enough.
  const warm = plainClaim('warm', { key, ttlMs: sessionTimeoutMs })
  await store.acquire(warm, call())
  await store.release(warm, call())
  const nodes = () => admin.children(keyPath('/holdfast', key))
  t.after(async () => {
    link.heal()
    await Promise.all([store.close(), admin.close()])
    await Promise.all([link.close(), other.close()])
  })
  return { link, other, store, key, nodes }
}

describe('ZooKeeper: losses', { concurrency: true }, () => {
  test('a holder is killed with -9: the next one holds when its session has ended', async () => {
    const sessionMs = 6_000
    const gaps = await takeOvers(server, sessionMs, 1)
    for (const gap of gaps) assert.ok(gap > 0, 'the waiter acquired the key before the holder was killed')
  })

  test('a holder that falls silent has stopped believing before the server frees the key (B181)', async () => {
    for (const { stoppedMs, freedMs } of await silences(server, 12 * TICK_MS, 4))
      assert.ok(stoppedMs < freedMs, `stopped after ${stoppedMs} ms, and freed after ${freedMs}`)
  })

  test('a node whose creation was not answered is adopted, once (B173)', async (t) => {
    const { link, store, key, nodes } = await bench(t, 'adopted')
    link.loseReplies()
    const claim = plainClaim('o', { key, ttlMs: 4_000, queue: true })
    const asked = store.acquire(claim, call()).catch(() => null)
    await until('the server has made it', async () => (await nodes()).length === 1)
    const made = await nodes()
    link.heal()
    // Where it had no luck with its second connection either, it is asked again, as the core would do.
    const outcome = (await asked) ?? (await store.acquire(claim, call()))
    assert.equal(outcome.kind, 'granted')
    assert.deepEqual(await nodes(), made)
    assert.equal((await store.release({ key, owner: 'o' }, call())).kind, 'released')
    assert.deepEqual(await nodes(), [])
  })

  test('asked for twice in the same moment, it has one node, however long the process has been running', async (t) => {
    const system = systemEnvironment()
    const clock: Clock = {
      now: () => system.clock.now() + 3_600_000,
      wall: () => system.clock.wall(),
      timer: (...args) => system.clock.timer(...args),
    }
    const { store, key, nodes } = await bench(t, 'twice', 4_000, { ...system, clock })
    const claim = plainClaim('o', { key, ttlMs: 4_000, queue: true })
    const asked = [store.acquire(claim, call()), store.acquire(claim, call())]
    assert.equal((await asked[0])?.kind, 'granted')
    // While the second question is still under way.
    await Promise.all([store.release(claim, call()), ...asked])
    await sleep(100)
    assert.deepEqual(await nodes(), [])
  })

  test('a waiter that is cancelled while its node is made leaves none (B173)', async (t) => {
    const { link, store, key, nodes } = await bench(t, 'cancelled')
    const leases = createLeases(store, { namespace: key.namespace, ttlMs: 4_000 })
    link.loseReplies()
    const cancel = new AbortController()
    const rejected = assert.rejects(leases.acquire(key.name, { waitMs: 30_000, signal: cancel.signal }))
    await until('the server has made it', async () => (await nodes()).length === 1)
    cancel.abort(new Error('enough'))
    await rejected
    link.heal()
    await until('it is removed', async () => (await nodes()).length === 0)
  })

  test('a release whose answer is lost is made good by itself (B172)', async (t) => {
    const { link, store, key, nodes } = await bench(t, 'released')
    assert.equal((await store.acquire(plainClaim('o', { key, ttlMs: 4_000 }), call())).kind, 'granted')
    link.loseRequests()
    const patience = new AbortController()
    const released = store.release({ key, owner: 'o' }, { signal: patience.signal })
    setTimeout(() => patience.abort(), 100)
    await assert.rejects(released, { name: 'StoreError', effect: 'unknown' })
    assert.equal((await nodes()).length, 1)
    link.heal()
    await until('nobody asked again, and it is gone', async () => (await nodes()).length === 0)
  })

  test('another server answers in time, and what comes late from the old connection is dropped', async (t) => {
    const { link, other, store, key, nodes } = await bench(t, 'late')
    const used = link.open > 0 ? link : other
    used.delay({ requests: 5_000 })
    const askedAt = performance.now()
    const claim = plainClaim('o', { key, ttlMs: 4_000, queue: true })
    assert.equal((await store.acquire(claim, call())).kind, 'granted')
    assert.ok((used === link ? other : link).open > 0, 'the other server was not used')
    while (performance.now() - askedAt < 5_500) {
      await sleep(500)
      assert.equal((await store.acquire(claim, call())).kind, 'granted')
      assert.equal((await nodes()).length, 1)
    }
    await store.release(claim, call())
    assert.deepEqual(await nodes(), [])
  })

  test('the node of an earlier session is nobody’s, whatever its name says (B171)', async (t) => {
    const [before, now] = [await bench(t, 'dying', 6_000), await bench(t, 'dying', 6_000)]
    const { key } = now
    const claim = plainClaim('o', { key, ttlMs: 6_000, queue: true })
    assert.equal((await before.store.acquire(claim, call())).kind, 'granted')
    before.link.hole()
    const outcome = await now.store.acquire(claim, call())
    assert.equal(outcome.kind, 'held')
    assert.deepEqual(new Set((await now.nodes()).map((name) => name.slice(0, 32))), new Set([hashOwner('o')]))
    await until('its turn comes', async () => (await now.store.acquire(claim, call())).kind === 'granted')
    assert.equal((await now.nodes()).length, 1)
  })
})
