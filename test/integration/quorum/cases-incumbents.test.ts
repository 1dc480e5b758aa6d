/**
 * Faults that were measured in the quorums of lock libraries in wide use, each with what its makers' code did. The same situation on ours,
 * with real servers and the result that it should have had.
 */
import assert from 'node:assert/strict'
import { describe, test } from 'node:test'
import { setTimeout as sleep } from 'node:timers/promises'
import type { Lease } from '../../../src/index.js'
import { now, ownerAt } from '../../support/redis-bed.js'
import { establishedServers, redisQuorum } from '../../support/redis-quorum.js'
import { until } from '../../support/until.js'

/** A call has a sixth of the TTL, is repeated once, and the machine may be busy. */
const LATE_MS = 2 * 167 + 500

describe('a quorum, where others failed', { concurrency: 4 }, () => {
  test('one of two grants and one refuses, asked once: it settles, and gives back what it got (measured: pending for ever)', async (t) => {
    const quorum = await redisQuorum(t, establishedServers(2))
    const [, second] = quorum.servers
    await second?.send('CONFIG', 'SET', 'min-replicas-to-write', '1')
    const leases = await quorum.leases({}, { quorum: { allowFewer: true } })
    const began = now()
    await assert.rejects(leases.acquire('k', { waitMs: 0 }), { code: 'ERR_LEASE_UNAVAILABLE' })
    t.diagnostic(`${(now() - began).toFixed(0)} ms`)
    assert.ok(now() - began < 1_500)
    await until('it is given back', async () =>
      (await Promise.all(quorum.servers.map((server) => ownerAt(server, 'k')))).every((owner) => owner === null),
    )
  })

  test('two are fast and one takes 1,500 ms, TTL 1 s: had at once, with time left (measured: "acquired" after 1,509 ms)', async (t) => {
    const quorum = await redisQuorum(t, establishedServers(3))
    const proxies = await quorum.proxies()
    const leases = await quorum.leases({ ttlMs: 1_000 }, { ports: proxies.map(({ port }) => port) })
    await until('they have met', () => leases.inspect('k').then(() => true))
    proxies[2]?.delay({ replies: 1_500 })
    // Each member is the chair of some of these.
    for (let round = 0; round < 8; round++) {
      const began = now()
      const lease = await leases.acquire(`k${round}`, { waitMs: 1_000 })
      const [tookMs, leftMs] = [now() - began, lease.remainingMs]
      assert.ok(tookMs < 1_000 && leftMs > 0, `${leftMs} ms left after ${tookMs} ms`)
      await lease.release()
    }
  })

  test('two are fast and one hangs, TTL 1 s, waits of 1 s: each settles, and no lease is over when it is had (measured: pending after 3 s)', async (t) => {
    const quorum = await redisQuorum(t, establishedServers(3))
    quorum.servers[1]?.pause()
    const all = await Promise.all([1, 2, 3].map(() => quorum.leases({ ttlMs: 1_000 })))
    let [granted, longestMs, leastMs] = [0, 0, Number.POSITIVE_INFINITY]
    const contend = async (key: string, leases: (typeof all)[number]) => {
      for (let round = 0; round < 3; round++) {
        const began = now()
        const lease: Lease | null = await leases.acquire(key, { waitMs: 1_000 }).catch(() => null)
        if (lease) leastMs = Math.min(leastMs, lease.remainingMs)
        longestMs = Math.max(longestMs, now() - began)
        if (!lease) continue
        granted++
        await sleep(300)
        await lease.release()
      }
    }
    await Promise.all(['a', 'b', 'c', 'd'].flatMap((key) => all.map((leases) => contend(key, leases))))
    t.diagnostic(
      `${granted} of 36 granted; the longest took ${longestMs.toFixed(0)} ms; ${leastMs.toFixed(0)} ms left at least`,
    )
    assert.ok(longestMs < 1_000 + LATE_MS)
    assert.ok(granted > 12 && leastMs > 0)
  })

  test('every member hangs after the acquisition, TTL 1 s: told in time, and run settles (measured: neither)', async (t) => {
    const quorum = await redisQuorum(t, establishedServers(3))
    const leases = await quorum.leases({ ttlMs: 1_000 })
    await until('they have met', () => leases.inspect('k').then(() => true))
    const began = now()
    let toldAfterMs = Number.NaN
    const run = leases.run('k', async ({ signal }) => {
      for (const server of quorum.servers) server.pause()
      await new Promise((resolve) => signal.addEventListener('abort', resolve))
      toldAfterMs = now() - began
    })
    await assert.rejects(run, { code: 'ERR_LEASE_LOST', reason: 'expired' })
    assert.ok(toldAfterMs < 1_000 + LATE_MS, `${toldAfterMs} ms`)
    assert.ok(now() - began < 1_000 + 2 * LATE_MS)
  })
})
