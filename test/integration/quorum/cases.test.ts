/** Regression cases from other Redlock libraries, on real Redis servers: vote counting, lost replies and outages. */
import assert from 'node:assert/strict'
import { once } from 'node:events'
import { join } from 'node:path'
import { describe, type TestContext, test } from 'node:test'
import { setTimeout as sleep } from 'node:timers/promises'
import { parseStoreUrl } from '../../../src/connect/store-url.js'
import { threadStore } from '../../../src/connect/thread/connect.js'
import { sqliteGuard } from '../../../src/fencing/index.js'
import type { QuorumOptions } from '../../../src/stores/quorum.js'
import { plainClaim } from '../../support/core/claims.js'
import { now, ownerAt } from '../../support/redis/fixture.js'
import {
  establishedServers,
  openQuorum,
  type RedisQuorum,
  redisQuorum,
  volatileServers,
} from '../../support/redis/quorum.js'
import { Database } from '../../support/sqlite/better-sqlite3.js'
import { until } from '../../support/waiting/until.js'

const LONG_TIMEOUT = { memberTimeoutMs: 1_500 }
const UNAVAILABLE = { code: 'ERR_LEASE_UNAVAILABLE' }
/** Matches any failed acquisition. With a bare majority, one slow member changes "held" to "unavailable". */
const refused = ({ code }: { code?: string }) => /^ERR_LEASE_(?:HELD|UNAVAILABLE|NOT_READY)$/.test(code ?? '')
const startQuorum = (t: TestContext, count: number) => redisQuorum(t, establishedServers(count))

/** Returns the key's owner on each server, or `null` if the key is free or the server is down. */
const owners = ({ servers }: RedisQuorum, key = 'k') =>
  Promise.all(servers.map((server) => ownerAt(server, key).catch(() => null)))

/** Connects through proxies and waits until the members have been probed. */
async function connectViaProxies(quorum: RedisQuorum, options = {}, of: QuorumOptions = {}) {
  const proxies = await quorum.proxies()
  const leases = await quorum.connected(options, { ports: proxies.map(({ port }) => port), quorum: of })
  await until('the quorum responds', () => leases.inspect('k').then(() => true))
  return { proxies, leases }
}

// Each test has its own servers and is mostly idle.
describe('a quorum', { concurrency: 6 }, () => {
  test('B056 B109: a lease on a bare majority spreads to all members and survives an empty restart', async (t) => {
    const quorum = await startQuorum(t, 5)
    const [, , third, ...late] = quorum.servers
    await Promise.all(late.map((server) => server.kill()))
    const lease = await quorum.held(
      await quorum.leases({ ttlMs: 6_000, callTimeoutMs: 2_500 }, { quorum: LONG_TIMEOUT }),
      'k',
    )
    const others = await quorum.leases()
    await assert.rejects(others.acquire('k', { waitMs: 0 }), refused)
    await Promise.all(late.map((server) => server.start()))
    const [owner] = await owners(quorum)
    await until('all five members have the lease', async () => (await owners(quorum)).every((each) => each === owner))
    await third?.kill()
    await third?.start({ empty: true })
    for (let round = 0; round < 10; round++) {
      await assert.rejects(others.acquire('k', { waitMs: 0 }), refused)
      await sleep(100)
    }
    assert.equal(lease.held, true)
    const left = await owners(quorum)
    assert.ok(
      left.every((each) => each === owner || each === null),
      'a failed attempt left a grant behind',
    )
  })

  test('B057: acquire, renew and release do not wait for one slow member of five', async (t) => {
    // The call timeout ends long before the member replies or times out.
    const { proxies, leases } = await connectViaProxies(await startQuorum(t, 5), {}, { memberTimeoutMs: 60_000 })
    proxies[2]?.hang()
    for (let round = 0; round < 5; round++) {
      const lease = await leases.acquire(`k${round}`, { waitMs: 20_000, heartbeat: false })
      await lease.renew()
      assert.equal(await lease.release(), 'released')
    }
    proxies[2]?.heal()
  })

  test('B002 B058: validity is counted from when the successful request was sent', async (t) => {
    const ttlMs = 10_000
    const { proxies, leases } = await connectViaProxies(await startQuorum(t, 3), { ttlMs }, { memberTimeoutMs: 1_500 })
    for (const proxy of proxies.slice(1)) proxy.delay({ replies: 100 })
    const holder = await leases.acquire('k', { heartbeat: false })
    setTimeout(() => void holder.release(), 600)
    const lease = await leases.acquire('k', { heartbeat: false })
    const [gotAt, left] = [now(), lease.remainingMs]
    assert.ok(left > ttlMs / 2 && left < ttlMs * 0.99 - 100, `${left} ms`)
    await lease.renew()
    assert.ok(lease.remainingMs <= ttlMs - 100, 'the delay of the replies is deducted')
    assert.ok(lease.remainingMs > left - (now() - gotAt), 'the renewal counts')
    await lease.release()
  })

  test('B058 B071: a renewal fails if a majority refuses it or replies after the deadline', async (t) => {
    const quorum = await startQuorum(t, 3)
    const { proxies, leases } = await connectViaProxies(quorum)
    const refused = await leases.acquire('k', { heartbeat: false })
    await until('every member has the lease', async () => !(await owners(quorum)).includes(null))
    for (const server of quorum.servers.slice(1)) await server.send('DEL', 'holdfast:lease:default:k')
    await assert.rejects(refused.renew(), { code: 'ERR_LEASE_LOST', reason: 'missing' })
    assert.deepEqual([refused.held, refused.remainingMs], [false, 0])
    const late = await leases.acquire('late', { ttlMs: 2_000, heartbeat: false })
    for (const proxy of proxies.slice(1)) proxy.delay({ replies: 2_100 })
    await assert.rejects(late.renew())
    await until('the lease expires', async () => late.signal.aborted)
    assert.deepEqual([late.held, late.remainingMs], [false, 0])
  })

  for (const [count, down] of [
    [4, 0],
    [3, 1],
  ] as const) {
    test(`${count} members have just started, ${down} down: not ready, then granted`, async (t) => {
      const quorum = await redisQuorum(t, volatileServers(count))
      await Promise.all(quorum.servers.slice(count - down).map((server) => server.kill()))
      // Each member is the arbiter of some of these.
      const keys = Array.from({ length: 12 }, (_, number) => `k${number}`)
      const longGrace = await quorum.leases({}, { redis: { maxTtlMs: 300_000 } })
      const codes = await Promise.all(keys.map((key) => longGrace.tryAcquire(key).catch(({ code }) => code)))
      assert.deepEqual(new Set(codes), new Set(['ERR_LEASE_NOT_READY']))
      const leases = await quorum.leases(
        { ttlMs: 3_000, callTimeoutMs: 1_900 },
        { redis: { maxTtlMs: 3_000 }, quorum: LONG_TIMEOUT },
      )
      await Promise.all(keys.map(async (key) => (await leases.acquire(key, { waitMs: 30_000 })).release()))
    })
  }

  test('B064: fewer than three members and duplicate servers are rejected', async (t) => {
    const { servers } = await startQuorum(t, 4)
    const ports = servers.map(({ port }) => port)
    for (const count of [1, 2])
      await assert.rejects(openQuorum(ports.slice(0, count)), /a quorum must have 3 to 15 members/)
    const twice = await openQuorum([...ports.slice(0, 2), ports[0] as number])
    const call = { signal: new AbortController().signal }
    await until('both names have replied', () =>
      twice.probe(call).then(
        () => false,
        ({ code }) => code === 'ERR_LEASE_UNSAFE',
      ),
    )
    await assert.rejects(twice.inspect({ namespace: 'default', name: 'k' }, call), { code: 'ERR_LEASE_UNSAFE' })
    await twice.close()
    const four = await openQuorum(ports, {}, { memberTimeoutMs: 10_000 })
    assert.equal(await four.inspect({ namespace: 'default', name: 'k' }, call), null)
    await four.close()
  })

  test('B065: with two of three members down, an unlimited wait fails as unavailable', async (t) => {
    const quorum = await startQuorum(t, 3)
    await Promise.all(quorum.servers.slice(1).map((server) => server.kill()))
    const leases = await quorum.leases()
    await assert.rejects(leases.acquire('k', { waitMs: Number.POSITIVE_INFINITY }), UNAVAILABLE)
  })

  test('B048 B100: with two of three members hung, the lease expires and acquire and release settle', async (t) => {
    const quorum = await startQuorum(t, 3)
    const { leases } = await connectViaProxies(quorum, { ttlMs: 2_000 })
    const held = await leases.acquire('held', { waitMs: 20_000 })
    for (const server of quorum.servers.slice(1)) server.pause()
    const refusal = Promise.all([
      assert.rejects(leases.acquire('k', { waitMs: 0 }), UNAVAILABLE),
      assert.rejects(leases.acquire('retried', { waitMs: 1_000 }), UNAVAILABLE),
    ])
    if (!held.signal.aborted) await once(held.signal, 'abort')
    assert.equal(held.signal.reason.reason, 'expired')
    await refusal
    assert.equal(await held.release(), 'lost')
  })

  test('B043 B060 B173: a grant whose replies are all lost is released before its TTL ends', async (t) => {
    const quorum = await startQuorum(t, 3)
    const { proxies, leases } = await connectViaProxies(quorum, { ttlMs: 30_000, callTimeoutMs: 1_000 })
    for (const proxy of proxies) proxy.loseReplies()
    await assert.rejects(leases.acquire('k', { waitMs: 0 }), UNAVAILABLE)
    for (const proxy of proxies) proxy.heal()
    const others = await quorum.leases()
    await (await others.acquire('k', { waitMs: 20_000 })).release()
  })

  test('B198: losing the replies to a renewal does not lose the lease', async (t) => {
    const quorum = await startQuorum(t, 3)
    const { proxies, leases } = await connectViaProxies(quorum)
    const lease = await leases.acquire('k', { heartbeat: false })
    for (const proxy of proxies) proxy.loseReplies()
    await assert.rejects(lease.renew(), UNAVAILABLE)
    for (const proxy of proxies) proxy.heal()
    await until('it is renewed', async () => lease.renew().then(() => true))
    assert.equal(lease.held, true)
    await lease.release()
  })

  test('B131: a wait that times out during a handover leaves the key free', async (t) => {
    const quorum = await startQuorum(t, 3)
    const [holder, waiter, next] = [await quorum.leases(), await quorum.leases(), await quorum.leases()]
    // The release comes later after a grant and earlier after a timeout, so it settles where the two race.
    for (let timeouts = 0, releaseMs = 14; timeouts < 8;) {
      assert.ok(releaseMs < 5_000, 'the waits never time out')
      const lease = await holder.acquire('k', { heartbeat: false })
      const waiting = waiter.acquire('k', { waitMs: 20, heartbeat: false })
      const released = sleep(releaseMs).then(() => lease.release())
      const got = await waiting.catch((error) => {
        assert.ok(refused(error), error)
        if (error.code === 'ERR_LEASE_HELD') timeouts++
      })
      releaseMs *= got ? 1.2 : 0.9
      await Promise.all([released, got?.release()])
      await (await next.acquire('k', { waitMs: 15_000, heartbeat: false })).release()
    }
  })

  test('B047 B094 B153: a holder cut off from the majority expires in time and is fenced out', async (t) => {
    const quorum = await startQuorum(t, 3)
    const { proxies, leases } = await connectViaProxies(quorum, { ttlMs: 1_500 })
    const database = new Database(join(quorum.servers[0]?.directory ?? '', 'results.db'))
    t.after(() => database.close())
    const guard = sqliteGuard(database)
    const first = await leases.acquire('k', { waitMs: 20_000 })
    for (const proxy of proxies.slice(1)) proxy.hole()
    const others = await quorum.leases()
    const second = await quorum.held(others, 'k', { waitMs: 10_000 })
    assert.equal(first.held, false)
    assert.ok(second.fence > first.fence)
    guard.write(second, () => {})
    assert.throws(() => guard.write(first, () => assert.fail('written')), { code: 'ERR_LEASE_STALE_FENCE' })
  })

  test('B019: a TTL below the minimum is rejected, and a very short one leaves no grants behind', async (t) => {
    const quorum = await startQuorum(t, 3)
    await assert.rejects(quorum.leases({ ttlMs: 20 }), RangeError)
    const leases = await quorum.leases({ ttlMs: 100 })
    await leases.inspect('k').catch(() => null)
    let acquired = 0
    for (let round = 0; round < 20; round++) {
      const lease = await leases.acquire('k', { waitMs: 0, heartbeat: false }).catch(() => null)
      if (lease) acquired++
      await lease?.release()
    }
    t.diagnostic(`${acquired} of 20`)
    await until('nothing is left', async () => (await owners(quorum)).every((owner) => owner === null))
  })

  test('one of two members grants and one refuses: the attempt settles and releases its vote', async (t) => {
    const quorum = await startQuorum(t, 2)
    await quorum.servers[1]?.send('CONFIG', 'SET', 'min-replicas-to-write', '1')
    const leases = await quorum.leases({}, { quorum: { allowFewer: true } })
    await assert.rejects(leases.acquire('k', { waitMs: 0 }), UNAVAILABLE)
    await until('the vote is released', async () => (await owners(quorum)).every((owner) => owner === null))
  })

  test('the progress of a split vote reaches the caller of a heartbeat thread', async (t) => {
    const quorum = await startQuorum(t, 3)
    const ports = quorum.servers.map(({ port }) => port)
    const rival = await quorum.connected({}, { ports: ports.slice(0, 1), quorum: { allowFewer: true } })
    await quorum.held(rival, 'k')
    await quorum.servers[2]?.kill()
    const members = ports.map((port) => parseStoreUrl(`redis://127.0.0.1:${port}`))
    const store = await threadStore({ members, quorum: { memberTimeoutMs: 10_000 }, maxBlockedMs: 60_000 })
    quorum.atEnd(() => store.close())
    let reports = 0
    const call = { signal: new AbortController().signal, reportProgress: () => reports++ }
    const { kind } = await store.acquire(plainClaim('caller', { ttlMs: 30_000 }), call)
    assert.deepEqual([kind, reports], ['held', 1])
  })

  test('every member hangs after the acquisition: the work is aborted and run settles', async (t) => {
    const quorum = await startQuorum(t, 3)
    const { leases } = await connectViaProxies(quorum, { ttlMs: 2_000 })
    const run = leases.run('k', { waitMs: 20_000 }, async ({ signal }) => {
      for (const server of quorum.servers) server.pause()
      if (!signal.aborted) await once(signal, 'abort')
    })
    await assert.rejects(run, { code: 'ERR_LEASE_LOST', reason: 'expired' })
  })
})
