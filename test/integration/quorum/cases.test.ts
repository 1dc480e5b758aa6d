/** Reported faults of quorums, on real Redis servers: counting, lost and late answers, members that fail while a lease is held. */
import assert from 'node:assert/strict'
import { once } from 'node:events'
import { join } from 'node:path'
import { describe, type TestContext, test } from 'node:test'
import { setTimeout as sleep } from 'node:timers/promises'
import Database from 'better-sqlite3'
import { sqliteGuard } from '../../../src/fencing/index.js'
import type { Lease } from '../../../src/index.js'
import type { QuorumOptions } from '../../../src/stores/quorum.js'
import { now, ownerAt } from '../../support/redis-bed.js'
import {
  establishedServers,
  forgetfulServers,
  openQuorum,
  type RedisQuorum,
  redisQuorum,
} from '../../support/redis-quorum.js'
import { until } from '../../support/until.js'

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
  const leases = await quorum.leases(options, { ports: proxies.map(({ port }) => port), quorum: of })
  await until('they have met', () => leases.inspect('k').then(() => true))
  return { proxies, leases }
}

const timed = async (work: () => Promise<unknown>): Promise<number> => {
  const began = now()
  await work()
  return now() - began
}

// Each has servers of its own, and waits most of the time.
describe('a quorum', { concurrency: 4 }, () => {
  test('B056 B109: held by a bare majority, one of which restarts empty: the holder has taken the others in, and nobody else gets it', async (t) => {
    const quorum = await quorumOf(t, 5)
    const [, , third, ...late] = quorum.servers
    await Promise.all(late.map((server) => server.kill()))
    const lease = await quorum.held(await quorum.leases({ ttlMs: 5_000 }), 'k')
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

  test('B057: one of five answers 5 s late: nobody waits for it', async (t) => {
    const { proxies, leases } = await proxied(await quorumOf(t, 5))
    proxies[2]?.delay(5_000)
    const times = { acquire: 0, renew: 0, release: 0 }
    for (let round = 0; round < 5; round++) {
      let lease: Lease | undefined
      const spent = {
        acquire: await timed(async () => {
          lease = await leases.acquire(`k${round}`, { waitMs: 0, heartbeat: false })
        }),
        renew: await timed(async () => lease?.renew()),
        release: await timed(async () => lease?.release()),
      }
      for (const name of ['acquire', 'renew', 'release'] as const) times[name] = Math.max(times[name], spent[name])
    }
    t.diagnostic(JSON.stringify(times))
    // Less than one time-out of a member each, and what a busy machine adds: `quorum-members-down` tells the two apart.
    assert.ok(Math.max(...Object.values(times)) < 1_500, 'a member is waited for that answers 5 s late')
  })

  test('B002 B058: whatever answers late, a lease never seems longer than from the moment before the question that won', async (t) => {
    const ttlMs = 10_000
    const { proxies, leases } = await proxied(await quorumOf(t, 3), { ttlMs }, { memberTimeoutMs: 1_500 })
    for (const proxy of proxies.slice(1)) proxy.delay({ replies: 100 })
    const holder = await leases.acquire('k', { heartbeat: false })
    setTimeout(() => void holder.release(), 600)
    const lease = await leases.acquire('k', { heartbeat: false })
    const [left, gotAt] = [lease.remainingMs, now()]
    assert.ok(left > ttlMs / 2 && left < ttlMs * 0.99 - 100, `${left} ms`)
    const askedAt = now()
    await lease.renew()
    assert.ok(lease.remainingMs <= ttlMs - (now() - askedAt))
    assert.ok(lease.remainingMs > left - (now() - gotAt), 'the renewal counts')
    await lease.release()
  })

  test('B058 B071: a renewal that most refuse, or that comes too late, is no renewal', async (t) => {
    const quorum = await quorumOf(t, 3)
    const { proxies, leases } = await proxied(quorum, { ttlMs: 2_000 })
    const refused = await leases.acquire('k', { heartbeat: false })
    for (const server of quorum.servers.slice(1)) await server.send('DEL', 'holdfast:lease:default:k')
    await assert.rejects(refused.renew(), { code: 'ERR_LEASE_LOST', reason: 'missing' })
    assert.deepEqual([refused.held, refused.remainingMs], [false, 0])
    const late = await leases.acquire('late', { heartbeat: false })
    for (const proxy of proxies.slice(1)) proxy.delay({ replies: 2_100 })
    await assert.rejects(late.renew())
    await sleep(2_000)
    assert.deepEqual([late.held, late.remainingMs], [false, 0])
  })

  test('members that have just started: whoever is asked first, it is the wait for them, not an outage', async (t) => {
    const redis = { trustRestart: false, maxTtlMs: 3_000 }
    for (const [count, down] of [
      [4, 0],
      [3, 1],
    ] as const) {
      const quorum = await redisQuorum(t, forgetfulServers(count))
      await Promise.all(quorum.servers.slice(count - down).map((server) => server.kill()))
      const leases = await quorum.leases(
        // Members that a busy machine keeps from answering are an outage.
        { ttlMs: 3_000, callTimeoutMs: 1_900 },
        { redis, quorum: { memberTimeoutMs: 900 } },
      )
      // Each member is the chair of some.
      const keys = Array.from({ length: 12 }, (_, number) => `k${number}`)
      const codes = await Promise.all(keys.map((key) => leases.tryAcquire(key).catch(({ code }) => code)))
      assert.deepEqual(new Set(codes), new Set(['ERR_LEASE_NOT_READY']))
      const all = await Promise.all(keys.map((key) => leases.acquire(key, { waitMs: 20_000 })))
      await Promise.all(all.map((lease) => lease.release()))
    }
  })

  test('B064: two members or one take a word of consent, and one server by two names is refused', async (t) => {
    const { servers } = await quorumOf(t, 4)
    const ports = servers.map(({ port }) => port)
    for (const count of [1, 2]) await assert.rejects(openQuorum(ports.slice(0, count)), /a quorum has 3 to 15 members/)
    const twice = await openQuorum([...ports.slice(0, 2), ports[0] as number])
    const call = { signal: new AbortController().signal }
    await assert.rejects(twice.inspect({ namespace: 'default', name: 'k' }, call), { code: 'ERR_LEASE_UNSAFE' })
    await twice.close()
    const four = await openQuorum(ports)
    assert.equal(await four.inspect({ namespace: 'default', name: 'k' }, call), null)
    await four.close()
  })

  test('B065: two of three are down, and the wait is 30 s: an error at once, which is not that of a held key', async (t) => {
    const quorum = await quorumOf(t, 3)
    await Promise.all(quorum.servers.slice(1).map((server) => server.kill()))
    const leases = await quorum.leases()
    const ms = await timed(() => assert.rejects(leases.acquire('k', { waitMs: 30_000 }), UNAVAILABLE))
    assert.ok(ms < 2_000, `${ms} ms`)
  })

  test('B048 B100: two of three hang: a wait of 1 s settles, the holder is told at its deadline, and its release settles', async (t) => {
    const quorum = await quorumOf(t, 3)
    const leases = await quorum.leases({ ttlMs: 2_000 })
    // On a busy machine the first attempt may come too late.
    const held = await leases.acquire('held', { waitMs: 10_000 })
    for (const server of quorum.servers.slice(1)) server.pause()
    const began = now()
    const asked = timed(() => assert.rejects(leases.acquire('k', { waitMs: 1_000 }), UNAVAILABLE))
    await once(held.signal, 'abort')
    const toldAfter = now() - began
    assert.ok(toldAfter < 2_000 + 200, `told after ${toldAfter} ms`)
    assert.ok((await asked) < 1_000 + 2 * 333 + 500, `${await asked} ms`)
    const released = await timed(() => held.release())
    assert.ok(released < 2_000, `${released} ms`)
  })

  test('B043 B060 B173: the answers of all members are lost, TTL 30 s: free again within moments, and nothing renews it', async (t) => {
    const quorum = await quorumOf(t, 3)
    const { proxies, leases } = await proxied(quorum, { ttlMs: 30_000, callTimeoutMs: 1_000 })
    for (const proxy of proxies) proxy.loseReplies()
    await assert.rejects(leases.acquire('k', { waitMs: 0 }), UNAVAILABLE)
    for (const proxy of proxies) proxy.heal()
    const others = await quorum.leases()
    const ms = await timed(async () => (await others.acquire('k', { waitMs: 20_000 })).release())
    t.diagnostic(`${ms.toFixed(0)} ms`)
    assert.ok(ms < 10_000)
  })

  test('B198: a renewal was carried out, and its answers were lost: no loss', async (t) => {
    const quorum = await quorumOf(t, 3)
    const { proxies, leases } = await proxied(quorum, { ttlMs: 6_000 })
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
    for (let round = 0; round < 40; round++) {
      const lease = await holder.acquire('k', { heartbeat: false })
      const asked = waiter.acquire('k', { waitMs: 20, heartbeat: false })
      setTimeout(() => void lease.release(), 14 + (round % 8))
      const got = await asked.catch(() => null)
      if (got) await got.release()
      else failed++
      await (await next.acquire('k', { waitMs: 2_000, heartbeat: false })).release()
    }
    t.diagnostic(`${failed} of 40 waits ended without the key`)
  })

  test('B047 B094 B153: a holder that is cut off from two of three stops in time, and its late write is refused', async (t) => {
    const quorum = await quorumOf(t, 3)
    const { proxies, leases } = await proxied(quorum, { ttlMs: 1_500 })
    const database = new Database(join(quorum.servers[0]?.folder ?? '', 'results.db'))
    t.after(() => database.close())
    const guard = sqliteGuard(database)
    const first = await leases.acquire('k')
    for (const proxy of proxies.slice(1)) proxy.hole()
    const others = await quorum.leases({ ttlMs: 1_500 })
    const second = await quorum.held(others, 'k', { waitMs: 10_000 })
    assert.equal(first.held, false)
    assert.ok(second.fence > first.fence)
    guard.write(second, () => {})
    assert.throws(() => guard.write(first, () => assert.fail('written')), { code: 'ERR_LEASE_STALE_FENCE' })
  })

  test('B019: a TTL below the floor is refused; at the floor it is had or not, quickly, and nothing is left', async (t) => {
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
    await until('nothing is left', async () => (await owners(quorum)).every((owner) => owner === null), 2_000)
  })
})
