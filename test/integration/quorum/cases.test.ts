/** Reported faults of quorums, on real Redis servers: counting, lost and late answers, members that fail while a lease is held. */
import assert from 'node:assert/strict'
import { once } from 'node:events'
import { join } from 'node:path'
import { describe, type TestContext, test } from 'node:test'
import { setTimeout as sleep } from 'node:timers/promises'
import Database from 'better-sqlite3'
import { sqliteGuard } from '../../../src/fencing/index.js'
import type { QuorumOptions } from '../../../src/stores/quorum.js'
import { now, ownerAt } from '../../support/redis/fixture.js'
import {
  establishedServers,
  forgetfulServers,
  openQuorum,
  type RedisQuorum,
  redisQuorum,
} from '../../support/redis/quorum.js'
import { until } from '../../support/until.js'

const PATIENT = { memberTimeoutMs: 1_500 }
const UNAVAILABLE = { code: 'ERR_LEASE_UNAVAILABLE' }
/** Where a majority is bare, a member that a busy machine keeps waiting leaves no verdict: that is a no as well. */
const refused = ({ code }: { code?: string }) => /^ERR_LEASE_(?:HELD|UNAVAILABLE|NOT_READY)$/.test(code ?? '')
const quorumOf = (t: TestContext, count: number) => redisQuorum(t, establishedServers(count))

/** Who has the key at each server; `null` where it is free, or the server is down. */
const owners = ({ servers }: RedisQuorum, key = 'k') =>
  Promise.all(servers.map((server) => ownerAt(server, key).catch(() => null)))

/** Through proxies, and acquainted with the members. */
async function proxied(quorum: RedisQuorum, options = {}, of: QuorumOptions = {}) {
  const proxies = await quorum.proxies()
  const leases = await quorum.connected(options, { ports: proxies.map(({ port }) => port), quorum: of })
  await until('they have met', () => leases.inspect('k').then(() => true))
  return { proxies, leases }
}

// Each has servers of its own, and waits most of the time.
describe('a quorum', { concurrency: 6 }, () => {
  test('B056 B109: held by a bare majority, one of which restarts empty: the holder has taken the others in, and nobody else gets it', async (t) => {
    const quorum = await quorumOf(t, 5)
    const [, , third, ...late] = quorum.servers
    await Promise.all(late.map((server) => server.kill()))
    const lease = await quorum.held(
      await quorum.leases({ ttlMs: 6_000, callTimeoutMs: 2_500 }, { quorum: PATIENT }),
      'k',
    )
    const others = await quorum.leases()
    await assert.rejects(others.acquire('k', { waitMs: 0 }), refused)
    await Promise.all(late.map((server) => server.start()))
    const [owner] = await owners(quorum)
    await until('all five have it', async () => (await owners(quorum)).every((each) => each === owner))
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
      'and the losers left nothing behind',
    )
  })

  test('B057: acquire, renew and release do not wait for one slow member of five', async (t) => {
    // The call timeout ends long before the member replies or times out.
    const { proxies, leases } = await proxied(await quorumOf(t, 5), {}, { memberTimeoutMs: 60_000 })
    proxies[2]?.hang()
    for (let round = 0; round < 5; round++) {
      const lease = await leases.acquire(`k${round}`, { waitMs: 20_000, heartbeat: false })
      await lease.renew()
      assert.equal(await lease.release(), 'released')
    }
    proxies[2]?.heal()
  })

  test('B002 B058: whatever answers late, a lease never seems longer than from the moment before the question that won', async (t) => {
    const ttlMs = 10_000
    const { proxies, leases } = await proxied(await quorumOf(t, 3), { ttlMs }, { memberTimeoutMs: 1_500 })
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

  test('B058 B071: a renewal that most refuse, or that comes too late, is no renewal', async (t) => {
    const quorum = await quorumOf(t, 3)
    const { proxies, leases } = await proxied(quorum)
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
      const quorum = await redisQuorum(t, forgetfulServers(count))
      await Promise.all(quorum.servers.slice(count - down).map((server) => server.kill()))
      // Each member is the arbiter of some of these.
      const keys = Array.from({ length: 12 }, (_, number) => `k${number}`)
      const longGrace = await quorum.leases({}, { redis: { maxTtlMs: 300_000 } })
      const codes = await Promise.all(keys.map((key) => longGrace.tryAcquire(key).catch(({ code }) => code)))
      assert.deepEqual(new Set(codes), new Set(['ERR_LEASE_NOT_READY']))
      const leases = await quorum.leases(
        { ttlMs: 3_000, callTimeoutMs: 1_900 },
        { redis: { maxTtlMs: 3_000 }, quorum: PATIENT },
      )
      await Promise.all(keys.map(async (key) => (await leases.acquire(key, { waitMs: 30_000 })).release()))
    })
  }

  test('B064: two members or one take a word of consent, and one server by two names is refused', async (t) => {
    const { servers } = await quorumOf(t, 4)
    const ports = servers.map(({ port }) => port)
    for (const count of [1, 2]) await assert.rejects(openQuorum(ports.slice(0, count)), /a quorum has 3 to 15 members/)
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

  test('B065: two of three are down, and the wait is unlimited: it ends with an error other than that of a held key', async (t) => {
    const quorum = await quorumOf(t, 3)
    await Promise.all(quorum.servers.slice(1).map((server) => server.kill()))
    const leases = await quorum.leases()
    await assert.rejects(leases.acquire('k', { waitMs: Number.POSITIVE_INFINITY }), UNAVAILABLE)
  })

  test('B048 B100: two of three hang: a wait of 1 s settles, the holder is told at its deadline, and its release settles', async (t) => {
    const quorum = await quorumOf(t, 3)
    const { leases } = await proxied(quorum, { ttlMs: 2_000 })
    const held = await leases.acquire('held', { waitMs: 20_000 })
    for (const server of quorum.servers.slice(1)) server.pause()
    const refusal = assert.rejects(leases.acquire('k', { waitMs: 1_000 }), UNAVAILABLE)
    if (!held.signal.aborted) await once(held.signal, 'abort')
    assert.equal(held.signal.reason.reason, 'expired')
    await refusal
    assert.equal(await held.release(), 'lost')
  })

  test('B043 B060 B173: the answers of all members are lost, TTL 30 s: free again before the TTL ends, and nothing renews it', async (t) => {
    const quorum = await quorumOf(t, 3)
    const { proxies, leases } = await proxied(quorum, { ttlMs: 30_000, callTimeoutMs: 1_000 })
    for (const proxy of proxies) proxy.loseReplies()
    await assert.rejects(leases.acquire('k', { waitMs: 0 }), UNAVAILABLE)
    for (const proxy of proxies) proxy.heal()
    const others = await quorum.leases()
    await (await others.acquire('k', { waitMs: 20_000 })).release()
  })

  test('B198: a renewal was carried out, and its answers were lost: no loss', async (t) => {
    const quorum = await quorumOf(t, 3)
    const { proxies, leases } = await proxied(quorum)
    const lease = await leases.acquire('k', { heartbeat: false })
    for (const proxy of proxies) proxy.loseReplies()
    await assert.rejects(lease.renew(), UNAVAILABLE)
    for (const proxy of proxies) proxy.heal()
    await until('it is renewed', async () => lease.renew().then(() => true))
    assert.equal(lease.held, true)
    await lease.release()
  })

  test('B131: whatever instant a wait ends at, the key is free for the next one', async (t) => {
    const quorum = await quorumOf(t, 3)
    const [holder, waiter, next] = [await quorum.leases(), await quorum.leases(), await quorum.leases()]
    let failed = 0
    for (let round = 0; round < 16; round++) {
      const lease = await holder.acquire('k', { heartbeat: false })
      const asked = waiter.acquire('k', { waitMs: 20, heartbeat: false })
      setTimeout(() => void lease.release(), 14 + (round % 8))
      const got = await asked.catch(() => null)
      if (got) await got.release()
      else failed++
      await (await next.acquire('k', { waitMs: 15_000, heartbeat: false })).release()
    }
    t.diagnostic(`${failed} of 16 waits ended without the key`)
  })

  test('B047 B094 B153: a holder that is cut off from two of three stops in time, and its late write is refused', async (t) => {
    const quorum = await quorumOf(t, 3)
    const { proxies, leases } = await proxied(quorum, { ttlMs: 1_500 })
    const database = new Database(join(quorum.servers[0]?.folder ?? '', 'results.db'))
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

  test('B019: a TTL below the floor is refused; at the floor it is had or not, and nothing is left', async (t) => {
    const quorum = await quorumOf(t, 3)
    await assert.rejects(quorum.leases({ ttlMs: 20 }), RangeError)
    const leases = await quorum.leases({ ttlMs: 100 })
    await leases.inspect('k').catch(() => null)
    let had = 0
    for (let round = 0; round < 20; round++) {
      const lease = await leases.acquire('k', { waitMs: 0, heartbeat: false }).catch(() => null)
      if (lease) had++
      await lease?.release()
    }
    t.diagnostic(`${had} of 20`)
    await until('nothing is left', async () => (await owners(quorum)).every((owner) => owner === null))
  })

  test('one of two members grants and one refuses: the attempt settles and releases its vote', async (t) => {
    const quorum = await quorumOf(t, 2)
    await quorum.servers[1]?.send('CONFIG', 'SET', 'min-replicas-to-write', '1')
    const leases = await quorum.leases({}, { quorum: { allowFewer: true } })
    await assert.rejects(leases.acquire('k', { waitMs: 0 }), UNAVAILABLE)
    await until('the vote is released', async () => (await owners(quorum)).every((owner) => owner === null))
  })

  test('every member hangs after the acquisition: the work is aborted and run settles', async (t) => {
    const quorum = await quorumOf(t, 3)
    const { leases } = await proxied(quorum, { ttlMs: 2_000 })
    const run = leases.run('k', { waitMs: 20_000 }, async ({ signal }) => {
      for (const server of quorum.servers) server.pause()
      if (!signal.aborted) await once(signal, 'abort')
    })
    await assert.rejects(run, { code: 'ERR_LEASE_LOST', reason: 'expired' })
  })
})
