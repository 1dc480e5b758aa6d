/** The line of waiters: its order, who leaves it, who dies in it, and what becomes of it when notifications are lost. */

import assert from 'node:assert/strict'
import { describe, test } from 'node:test'
import { setTimeout as sleep } from 'node:timers/promises'
import { type TcpProxy, tcpProxy } from '../../../src/faults/index.js'
import { createLeases, type Leases } from '../../../src/index.js'
import type { Claim, Store } from '../../../src/store.js'
import { redisStore } from '../../../src/stores/redis.js'
import { plainClaim } from '../../support/claims.js'
import { now, SHORT_TTL, untilQueued } from '../../support/redis/fixture.js'
import { lineOf } from '../../support/redis/line.js'
import { redisStage } from '../../support/redis/stage.js'
import type { RedisServer } from '../../support/servers/redis.js'
import { CLIENTS, loadDrivers, type TestClient } from '../../support/servers/redis-clients.js'
import { until } from '../../support/until.js'

const call = { signal: new AbortController().signal }
const TTL_MS = 30_000
const waiter = (owner: string, over: Partial<Claim> = {}): Claim => ({
  ...plainClaim(owner),
  ttlMs: TTL_MS,
  queue: true,
  label: owner,
  ...over,
})
const kindOf = async (store: Store, claim: Claim) => (await store.acquire(claim, call)).kind

interface Surroundings {
  /** Through which notifications come, and nothing else. */
  readonly proxy: TcpProxy
  readonly server: RedisServer
}

const again = (work: () => unknown): (() => void) => {
  let isOver = false
  const failed = (error: unknown) => {
    // The last of it may still be under way when the server is ended; before that a failure would mean that nothing is spoiled.
    if (!isOver) throw error
  }
  const timer = setInterval(async () => Promise.resolve(work()).catch(failed), 300)
  return () => {
    isOver = true
    clearInterval(timer)
  }
}

const SPOILED: Readonly<Record<string, (surroundings: Surroundings) => Promise<() => void>>> = {
  'subscriptions are cut again and again': async ({ proxy }) => again(() => proxy.cut()),
  'notifications are dropped': async ({ proxy }) => {
    proxy.loseReplies()
    return () => {}
  },
  'the buffer that the server has for a subscriber overruns': async ({ server }) => {
    await server.send('CONFIG', 'SET', 'client-output-buffer-limit', 'pubsub 65536 0 0')
    return again(async () => {
      const channels = (await server.send('PUBSUB', 'CHANNELS', 'holdfast:turns:*')) as string[]
      for (const channel of channels) await server.send('PUBLISH', channel, 'x'.repeat(1_000_000))
    })
  },
}

/** A client whose second connection, that for notifications, goes through another port. */
function onTwoWays(client: TestClient, port: number): TestClient {
  const duplicate = client.duplicate.bind(client)
  let made = 0
  client.duplicate = (options: { socket?: object }) =>
    duplicate(
      made++ === 0 ? options : { ...options, port, ...(options.socket && { socket: { ...options.socket, port } }) },
    )
  return client
}

await loadDrivers()

// Fairness, commands per turn and stall times are measured by `npm run soak -- redis-line`.
describe('the queue across processes', { concurrency: true }, () => {
  for (const [name, faults] of [
    ['undisturbed', { processes: 2, seconds: 2, ttlMs: 30_000 }],
    [
      'killed, paused and cancelled at random',
      { processes: 2, seconds: 5, ttlMs: 6_000, blowsPerSecond: 1, abortShare: 0.2 },
    ],
  ] as const) {
    test(`${name}: no overlap, increasing fences, and no keys left`, async (t) => {
      const report = await lineOf({ waiters: 8, ...faults })
      t.diagnostic(JSON.stringify({ ...report, outOfOrder: report.outOfOrder.length }))
      assert.deepEqual([...report.errors, ...report.overlaps, ...report.fencesOutOfOrder, ...report.left], [])
      assert.ok(report.turns > 0)
      // A waiter that stalls for 250 ms is skipped by design.
      if (name === 'undisturbed' && report.longestStallMs < 250) assert.deepEqual(report.outOfOrder, [])
    })
  }
})

describe('the line of a lease on Redis', () => {
  test('only the first in line is told; tryAcquire passes nobody; who leaves is in nobody’s way', async (t) => {
    const stage = await redisStage(t)
    const store = await stage.store()
    const [holder, a, b, c] = [waiter('holder'), waiter('a'), waiter('b'), waiter('c')]
    await store.acquire(holder, call)
    const told: string[] = []
    for (const claim of [a, b, c]) {
      await store.acquire(claim, call)
      await store.watch?.(claim, () => told.push(claim.owner), call)
      // Now that it can be told.
      const answer = await store.acquire(claim, call)
      assert.ok(answer.kind === 'held' && answer.queued && answer.holder === 'holder')
    }
    assert.deepEqual((await store.inspect(a.key, call))?.waiters, ['a', 'b', 'c'])
    await store.release(a, call)
    assert.deepEqual((await store.inspect(a.key, call))?.waiters, ['b', 'c'])
    // Pipelined, so that the 250 ms reservation cannot end in between. Then b leaves although it is its turn.
    const [, newcomer, behind] = await Promise.all([
      store.release(holder, call),
      kindOf(store, waiter('newcomer', { queue: false })),
      kindOf(store, c),
      store.release(b, call),
    ])
    assert.deepEqual([newcomer, behind], ['held', 'held'])
    await until('c is told', async () => told.length > 1)
    assert.deepEqual(told, ['b', 'c'])
    assert.equal(await kindOf(store, c), 'granted')
    assert.deepEqual((await store.inspect(c.key, call))?.waiters, [])
    await store.release(c, call)
    assert.deepEqual(await stage.server.send('KEYS', 'holdfast:l*'), [])
  })

  test('who was killed in line costs the others no time', async (t) => {
    const stage = await redisStage(t)
    const [store, dying] = [await stage.store(), await stage.store()]
    const [holder, dead, alive] = [waiter('holder'), waiter('dead'), waiter('alive')]
    await store.acquire(holder, call)
    for (const [through, claim] of [
      [dying, dead],
      [store, alive],
    ] as const) {
      await through.acquire(claim, call)
      await through.watch?.(claim, () => claim === alive && heardAt.push(now()), call)
      await through.acquire(claim, call)
    }
    const heardAt: number[] = []
    // Its connections end, as they do with its process.
    await dying.close()
    await until('one subscriber is left', async () => {
      const channels = (await stage.server.send('PUBSUB', 'CHANNELS', 'holdfast:turns:*')) as string[]
      return channels.length === 1
    })
    await store.release(holder, call)
    // The release itself has skipped the dead waiter: nothing is reserved for it.
    assert.equal(await kindOf(store, alive), 'granted')
    await until('the living one is told', async () => heardAt.length > 0)
  })

  test('hundreds who gave up leave nothing behind that others have to wait for, nor does garbage in the numbers', async (t) => {
    const stage = await redisStage(t)
    const store = await stage.store()
    const [holder, first, last] = [waiter('holder', { ttlMs: 30_000 }), waiter('first'), waiter('last')]
    await store.acquire(holder, call)
    for (let i = 0; i < 500; i++) {
      // As those do who wait: a place is kept by asking again.
      if (i % 100 === 0) await store.acquire(first, call)
      await store.acquire(waiter(`${i}`), call)
      await store.release(waiter(`${i}`), call)
    }
    await store.acquire(last, call)
    const [count, number] = (await stage.server.send('HMGET', 'holdfast:line:default:k', 'last', '@last')) as string[]
    assert.ok(Number(count) < 100 && number === count, `${count} numbers for 2 places`)
    assert.deepEqual((await store.inspect(first.key, call))?.waiters, ['first', 'last'])
    await stage.server.send('HSET', 'holdfast:line:default:k', 'last', 900_000_000)
    const [, ...kinds] = await Promise.all([store.release(holder, call), kindOf(store, last), kindOf(store, first)])
    assert.deepEqual(kinds, ['held', 'granted'])
    await store.release(first, call)
    assert.equal(await kindOf(store, last), 'granted')
  })

  test('holder and first in line die at once: the next one comes when the TTL has ended', async (t) => {
    const stage = await redisStage(t)
    const [dying, leases] = [await stage.store(), await stage.leases()]
    await dying.acquire(waiter('holder', { ttlMs: 3_000 }), call)
    await dying.acquire(waiter('first'), call)
    await dying.watch?.(waiter('first'), () => {}, call)
    await dying.acquire(waiter('first'), call)
    const waiting = leases.acquire('k').then((lease) => ({ lease, at: now() }))
    await untilQueued(leases, 'k', 2)
    await dying.close()
    const endsAt = now() + 0.99 * Number(await stage.server.send('PTTL', 'holdfast:lease:default:k'))
    const { lease, at } = await waiting
    assert.ok(at >= endsAt - 2, `${at - endsAt} ms after the TTL`)
    await lease.release()
  })

  test('a process that is paused when it is its turn: the next one has the key 250 ms later', async (t) => {
    const stage = await redisStage(t)
    const store = await stage.store()
    const leases = await stage.leases({}, { ttlMs: 10_000 })
    await store.acquire(waiter('holder', { ttlMs: 20_000 }), call)
    const deaf = await stage.store()
    // It is told, and does nothing.
    await deaf.acquire(waiter('paused', { ttlMs: 10_000 }), call)
    await deaf.watch?.(waiter('paused'), () => {}, call)
    await deaf.acquire(waiter('paused', { ttlMs: 10_000 }), call)
    const waiting = leases.acquire('k').then((lease) => ({ lease, at: now() }))
    await untilQueued(leases, 'k', 2)
    const releasedAt = now()
    await store.release(waiter('holder'), call)
    const { lease, at } = await waiting
    assert.ok(at - releasedAt > 200, `${at - releasedAt} ms`)
    assert.equal(await kindOf(deaf, waiter('paused', { ttlMs: 10_000 })), 'held')
    assert.deepEqual((await store.inspect(waiter('').key, call))?.waiters, ['paused'])
    await lease.release()
    assert.equal(await kindOf(deaf, waiter('paused', { ttlMs: 10_000 })), 'granted')
  })

  test('what is no line of ours is left alone, and said', async (t) => {
    const stage = await redisStage(t)
    const store = await stage.store()
    await store.acquire(waiter('holder'), call)
    await stage.server.send('SET', 'holdfast:line:default:k', 'mine')
    await assert.rejects(store.acquire(waiter('a'), call), {
      effect: 'none',
      message: /the key "holdfast:line:default:k" holds something that is not the line of a lease/,
    })
    assert.equal((await store.release(waiter('holder'), call)).kind, 'released')
    assert.equal(await stage.server.send('GET', 'holdfast:line:default:k'), 'mine')
  })
})

describe('the queue when notifications fail', { concurrency: true }, () => {
  for (const [what, spoil] of Object.entries(SPOILED)) {
    for (const library of CLIENTS.filter(({ name }) => name.endsWith('6'))) {
      test(`${library.name}: ${what}: slower, never stuck`, async (t) => {
        const stage = await redisStage(t)
        const { port } = stage.server
        // Notifications come another way than answers.
        const proxy = await tcpProxy({ port })
        const parties: Leases[] = []
        for (let i = 0; i < 2; i++) {
          const client = await library.open({ port, connect: false, also: { lazyConnect: true } })
          stage.atEnd(() => library.close(client))
          const store = redisStore(onTwoWays(client, proxy.port), { trustRestart: true })
          const leases = createLeases(store, SHORT_TTL)
          stage.atEnd(() => leases.close())
          parties.push(leases)
        }
        let served = 0
        const all = Array.from({ length: 12 }, (_, i) =>
          (parties[i % 2] as Leases).run('k', { waitMs: 60_000 }, async () => {
            served++
            await sleep(20)
          }),
        )
        await until('notifications are at work', async () => served > 2)
        const end = await spoil({ proxy, server: stage.server })
        await Promise.all(all)
        end()
        assert.equal(served, 12)
        await proxy.close()
      })
    }
  }
})
