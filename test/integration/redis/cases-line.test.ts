/** Faults of other libraries with waiters, in the line of a lease on Redis. */
import assert from 'node:assert/strict'
import { describe, test } from 'node:test'
import { setTimeout as sleep } from 'node:timers/promises'
import { plainClaim } from '../../support/claims.js'
import { now } from '../../support/redis-bed.js'
import { killedHolder } from '../../support/redis-harness.js'
import { redisStage } from '../../support/redis-stage.js'

const LINE = 'holdfast:line:default:k'

describe('waiters on Redis', () => {
  test('B021: 100 waiters behind a holder that was killed ask a few times for each TTL, not at a fixed short delay', async (t) => {
    const stage = await redisStage(t)
    const ttlMs = 6_000
    const leases = await stage.leases({}, { ttlMs })
    await killedHolder('ioredis 6', { port: stage.server.port, connect: false }, plainClaim('dead', { ttlMs }))
    const all = Array.from({ length: 100 }, () => leases.run('k', async () => {}))
    // They have asked, listen, and have asked again.
    await sleep(500)
    const questions = async () => {
      const stats = `${await stage.server.send('INFO', 'commandstats')}`
      return Number(/cmdstat_evalsha:calls=(\d+)/.exec(stats)?.[1])
    }
    const before = await questions()
    await sleep(3_000)
    const perSecond = ((await questions()) - before) / 3
    t.diagnostic(`${perSecond.toFixed(1)} commands a second`)
    // Each keeps its place by asking every third of the TTL.
    assert.ok(perSecond <= 100 / (ttlMs / 3_000) + 5, `${perSecond} commands a second`)
    await Promise.all(all)
  })

  test('B185: 1,000 waiters of one client: every hand-over is soon, the last one too', async (t) => {
    const stage = await redisStage(t)
    const leases = await stage.leases({}, { ttlMs: 10_000 })
    const holder = await leases.acquire('k')
    const servedAt: number[] = []
    const all = Array.from({ length: 1_000 }, () => leases.run('k', async () => void servedAt.push(now())))
    await sleep(1_000)
    const releasedAt = now()
    await Promise.all([holder.release(), ...all])
    const gaps = servedAt.map((at, i) => at - (servedAt[i - 1] ?? releasedAt)).sort((a, b) => a - b)
    const p99 = gaps[990] ?? Number.NaN
    t.diagnostic(
      `p50 ${gaps[500]?.toFixed(2)} ms, p99 ${p99.toFixed(2)} ms, last after ${((servedAt[999] ?? 0) - releasedAt).toFixed(0)} ms`,
    )
    // Who polls asks again after hundreds of ms.
    assert.ok(p99 < 250, `${p99} ms`)
  })

  test('B227: the one who fills a cache dies: of all who waited for it one works, and the others find what it made', async (t) => {
    const stage = await redisStage(t)
    const parties = [await stage.leases(), await stage.leases(), await stage.leases()]
    await killedHolder('ioredis 6', { port: stage.server.port, connect: false }, plainClaim('dead', { ttlMs: 1_000 }))
    let cached: string | undefined
    let worked = 0
    const fetched = Array.from({ length: 30 }, (_, i) =>
      parties[i % 3]?.run('k', { waitMs: 10_000 }, async () => {
        if (cached !== undefined) return cached
        worked++
        await sleep(50)
        cached = 'made once'
        return cached
      }),
    )
    assert.deepEqual(new Set(await Promise.all(fetched)), new Set(['made once']))
    assert.equal(worked, 1)
  })

  test('B155: whose place is gone notices when it next asks, and has a new one: nobody waits for ever', async (t) => {
    const stage = await redisStage(t)
    const leases = await stage.leases({}, { ttlMs: 1_500 })
    const holder = await leases.acquire('k')
    const waiting = leases.acquire('k').then((lease) => ({ lease, at: now() }))
    await sleep(300)
    assert.equal(await stage.server.send('DEL', LINE), 1)
    await sleep(700)
    assert.equal(await stage.server.send('EXISTS', LINE), 1)
    const releasedAt = now()
    await holder.release()
    const { lease, at } = await waiting
    assert.ok(at - releasedAt < 400, `${at - releasedAt} ms`)
    await lease.release()
  })
})
