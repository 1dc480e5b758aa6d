/** The wait queue: ordering, cancellation, dead waiters and lost notifications. */

import assert from 'node:assert/strict'
import { describe, test } from 'node:test'
import { setTimeout as sleep } from 'node:timers/promises'
import { createLeases, type Leases } from '../../../src/index.js'
import type { Claim, Store } from '../../../src/store.js'
import { RESERVATION_MS } from '../../../src/stores/redis/lua/wait-queue.js'
import { redisStore } from '../../../src/stores/redis.js'
import { type TcpProxy, tcpProxy } from '../../../src/verification/faults/index.js'
import { plainClaim } from '../../support/core/claims.js'
import { redisContext } from '../../support/redis/context.js'
import { now, SHORT_TTL, untilQueued } from '../../support/redis/fixture.js'
import { stressQueue } from '../../support/redis/queue-stress.js'
import type { RedisServer } from '../../support/servers/redis.js'
import { CLIENTS, loadDrivers, type TestClient } from '../../support/servers/redis-clients.js'
import { until } from '../../support/waiting/until.js'

const call = { signal: new AbortController().signal }
const TTL_MS = 30_000
const waiter = (owner: string, overrides: Partial<Claim> = {}): Claim => ({
  ...plainClaim(owner),
  ttlMs: TTL_MS,
  queue: true,
  label: owner,
  ...overrides,
})
const kindOf = async (store: Store, claim: Claim) => (await store.acquire(claim, call)).kind

interface FaultTarget {
  /** Carries only the Pub/Sub connections. */
  readonly proxy: TcpProxy
  readonly server: RedisServer
}

const repeat = (work: () => unknown): (() => void) => {
  let stopped = false
  const failed = (error: unknown) => {
    // Ignore failures during shutdown. An earlier failure means that the fault was not injected.
    if (!stopped) throw error
  }
  const timer = setInterval(async () => Promise.resolve(work()).catch(failed), 300)
  return () => {
    stopped = true
    clearInterval(timer)
  }
}

const NOTIFICATION_FAULTS: Readonly<Record<string, (target: FaultTarget) => Promise<() => void>>> = {
  'subscriptions are repeatedly disconnected': async ({ proxy }) => repeat(() => proxy.cut()),
  'notifications are dropped': async ({ proxy }) => {
    proxy.loseReplies()
    return () => {}
  },
  "the subscriber's output buffer overflows": async ({ server }) => {
    await server.send('CONFIG', 'SET', 'client-output-buffer-limit', 'pubsub 65536 0 0')
    return repeat(async () => {
      const channels = (await server.send('PUBSUB', 'CHANNELS', 'holdfast:turns:*')) as string[]
      for (const channel of channels) await server.send('PUBLISH', channel, 'x'.repeat(1_000_000))
    })
  },
}

/** Routes every connection after the first (the command connection) through another port. */
function routeSubscriber(client: TestClient, port: number): TestClient {
  const duplicate = client.duplicate.bind(client)
  let made = 0
  client.duplicate = (options: { socket?: object }) =>
    duplicate(
      made++ === 0 ? options : { ...options, port, ...(options.socket && { socket: { ...options.socket, port } }) },
    )
  return client
}

await loadDrivers()

// Fairness, commands per handover and stall times: `npm run soak -- redis-wait-queue`.
describe('the queue across processes', { concurrency: true }, () => {
  for (const [name, faults] of [
    ['undisturbed', { processes: 2, seconds: 2, ttlMs: 30_000 }],
    [
      'killed, paused and cancelled at random',
      { processes: 2, seconds: 5, ttlMs: 6_000, faultsPerSecond: 1, abortShare: 0.2 },
    ],
  ] as const) {
    test(`${name}: no overlap, increasing fences, and no keys left`, async (t) => {
      const report = await stressQueue({ waiters: 8, ...faults })
      t.diagnostic(JSON.stringify({ ...report, outOfOrder: report.outOfOrder.length }))
      assert.deepEqual([...report.errors, ...report.overlaps, ...report.fencesOutOfOrder, ...report.left], [])
      assert.ok(report.grants > 0)
      // A waiter that stalls for 250 ms is skipped by design.
      if (name === 'undisturbed' && report.longestStallMs < 250) assert.deepEqual(report.outOfOrder, [])
    })
  }
})

describe('the wait queue', () => {
  test('only the first waiter is notified, others cannot overtake it, and it can leave', async (t) => {
    const redis = await redisContext(t)
    const store = await redis.store()
    const [holder, a, b, c] = [waiter('holder'), waiter('a'), waiter('b'), waiter('c')]
    await store.acquire(holder, call)
    const notified: string[] = []
    for (const claim of [a, b, c]) {
      await store.acquire(claim, call)
      await store.watch?.(claim, () => notified.push(claim.owner), call)
      // Repeat the request to register the subscribed channel.
      const outcome = await store.acquire(claim, call)
      assert.ok(outcome.kind === 'held' && outcome.queued && outcome.holder === 'holder')
    }
    assert.deepEqual((await store.inspect(a.key, call))?.waiters, ['a', 'b', 'c'])
    await store.release(a, call)
    assert.deepEqual((await store.inspect(a.key, call))?.waiters, ['b', 'c'])
    // Pipelined, so that the 250 ms reservation cannot end in between. Then b leaves during its reservation.
    const [, newcomer, behind] = await Promise.all([
      store.release(holder, call),
      kindOf(store, waiter('newcomer', { queue: false })),
      kindOf(store, c),
      store.release(b, call),
    ])
    assert.deepEqual([newcomer, behind], ['held', 'held'])
    await until('c is notified', async () => notified.length > 1)
    assert.deepEqual(notified, ['b', 'c'])
    assert.equal(await kindOf(store, c), 'granted')
    assert.deepEqual((await store.inspect(c.key, call))?.waiters, [])
    await store.release(c, call)
    assert.deepEqual(await redis.server.send('KEYS', 'holdfast:l*'), [])
  })

  test('the check of an earlier handover does not skip the first waiter of a new queue', async (t) => {
    const redis = await redisContext(t)
    const [first, second, third] = [await redis.store(), await redis.store(), await redis.store()]
    const [a, b, c] = [waiter('a'), waiter('b'), waiter('c')]
    const join = async (store: Store, claim: Claim) => {
      await store.acquire(claim, call)
      await store.watch?.(claim, () => {}, call)
      await store.acquire(claim, call)
    }
    await first.acquire(a, call)
    await join(second, b)
    await first.release(a, call)
    assert.equal(await kindOf(second, b), 'granted')
    await join(third, c)
    // Closing the store cancels its own check, which would rightly skip c.
    await second.release(b, call)
    await second.close()
    await sleep(RESERVATION_MS + 50)
    // The check may need a second request, to load its script.
    for (let trip = 0; trip < 2; trip++) await first.inspect(a.key, call)
    assert.equal(await kindOf(first, waiter('newcomer', { queue: false })), 'held')
    assert.equal(await kindOf(third, c), 'granted')
  })

  test('a killed waiter is skipped without delay', async (t) => {
    const redis = await redisContext(t)
    const [store, dying] = [await redis.store(), await redis.store()]
    const [holder, dead, alive] = [waiter('holder'), waiter('dead'), waiter('alive')]
    await store.acquire(holder, call)
    for (const [through, claim] of [
      [dying, dead],
      [store, alive],
    ] as const) {
      await through.acquire(claim, call)
      await through.watch?.(claim, () => claim === alive && notifiedAt.push(now()), call)
      await through.acquire(claim, call)
    }
    const notifiedAt: number[] = []
    // Closing the connections has the same effect as killing the process.
    await dying.close()
    await until('one subscriber is left', async () => {
      const channels = (await redis.server.send('PUBSUB', 'CHANNELS', 'holdfast:turns:*')) as string[]
      return channels.length === 1
    })
    await store.release(holder, call)
    // The release itself has skipped the dead waiter: nothing is reserved for it.
    assert.equal(await kindOf(store, alive), 'granted')
    await until('the live waiter is notified', async () => notifiedAt.length > 0)
  })

  test('the queue is compacted after many cancellations or a corrupt entry number', async (t) => {
    const redis = await redisContext(t)
    const store = await redis.store()
    const [holder, first, last] = [waiter('holder', { ttlMs: 30_000 }), waiter('first'), waiter('last')]
    await store.acquire(holder, call)
    for (let i = 0; i < 500; i++) {
      // Refresh the first entry, as a real waiter does.
      if (i % 100 === 0) await store.acquire(first, call)
      await store.acquire(waiter(`${i}`), call)
      await store.release(waiter(`${i}`), call)
    }
    await store.acquire(last, call)
    const [count, number] = (await redis.server.send('HMGET', 'holdfast:line:default:k', 'last', '@last')) as string[]
    assert.ok(Number(count) < 100 && number === count, `${count} numbers for 2 entries`)
    assert.deepEqual((await store.inspect(first.key, call))?.waiters, ['first', 'last'])
    await redis.server.send('HSET', 'holdfast:line:default:k', 'last', 900_000_000)
    const [, ...kinds] = await Promise.all([store.release(holder, call), kindOf(store, last), kindOf(store, first)])
    assert.deepEqual(kinds, ['held', 'granted'])
    await store.release(first, call)
    assert.equal(await kindOf(store, last), 'granted')
  })

  test('if the holder and the first waiter die, the next waiter acquires the key at expiry', async (t) => {
    const redis = await redisContext(t)
    const [dying, leases] = [await redis.store(), await redis.leases()]
    await dying.acquire(waiter('holder', { ttlMs: 3_000 }), call)
    await dying.acquire(waiter('first'), call)
    await dying.watch?.(waiter('first'), () => {}, call)
    await dying.acquire(waiter('first'), call)
    const waiting = leases.acquire('k').then((lease) => ({ lease, at: now() }))
    await untilQueued(leases, 'k', 2)
    await dying.close()
    const endsAt = now() + 0.99 * Number(await redis.server.send('PTTL', 'holdfast:lease:default:k'))
    const { lease, at } = await waiting
    assert.ok(at >= endsAt - 2, `${at - endsAt} ms after the TTL`)
    await lease.release()
  })

  test('a paused waiter is skipped after 250 ms and keeps its position', async (t) => {
    const redis = await redisContext(t)
    const store = await redis.store()
    const leases = await redis.leases({}, { ttlMs: 10_000 })
    await store.acquire(waiter('holder', { ttlMs: 20_000 }), call)
    const paused = await redis.store()
    // This waiter ignores its notification.
    await paused.acquire(waiter('paused', { ttlMs: 10_000 }), call)
    await paused.watch?.(waiter('paused'), () => {}, call)
    await paused.acquire(waiter('paused', { ttlMs: 10_000 }), call)
    const waiting = leases.acquire('k').then((lease) => ({ lease, at: now() }))
    await untilQueued(leases, 'k', 2)
    const releasedAt = now()
    await store.release(waiter('holder'), call)
    const { lease, at } = await waiting
    assert.ok(at - releasedAt > 200, `${at - releasedAt} ms`)
    assert.equal(await kindOf(paused, waiter('paused', { ttlMs: 10_000 })), 'held')
    assert.deepEqual((await store.inspect(waiter('').key, call))?.waiters, ['paused'])
    await lease.release()
    assert.equal(await kindOf(paused, waiter('paused', { ttlMs: 10_000 })), 'granted')
  })

  test('foreign data in the queue key is reported and left unchanged', async (t) => {
    const redis = await redisContext(t)
    const store = await redis.store()
    await store.acquire(waiter('holder'), call)
    await redis.server.send('SET', 'holdfast:line:default:k', 'mine')
    await assert.rejects(store.acquire(waiter('a'), call), {
      effect: 'none',
      message: /key "holdfast:line:default:k" does not contain a valid wait queue/,
    })
    assert.equal((await store.release(waiter('holder'), call)).kind, 'released')
    assert.equal(await redis.server.send('GET', 'holdfast:line:default:k'), 'mine')
  })
})

describe('the queue when notifications fail', { concurrency: true }, () => {
  for (const [description, injectFault] of Object.entries(NOTIFICATION_FAULTS)) {
    for (const library of CLIENTS.filter(({ name }) => name.endsWith('6'))) {
      test(`${library.name}: all waiters are served if ${description}`, async (t) => {
        const redis = await redisContext(t)
        const { port } = redis.server
        // Only notifications pass through the proxy.
        const proxy = await tcpProxy({ port })
        t.after(() => proxy.close())
        const contenders: Leases[] = []
        for (let i = 0; i < 2; i++) {
          const client = await library.open({ port, connect: false, also: { lazyConnect: true } })
          redis.atEnd(() => library.close(client))
          const store = redisStore(routeSubscriber(client, proxy.port), { trustRestart: true })
          const leases = createLeases(store, SHORT_TTL)
          redis.atEnd(() => leases.close())
          contenders.push(leases)
        }
        let served = 0
        const all = Array.from({ length: 12 }, (_, i) =>
          (contenders[i % 2] as Leases)
            .run('k', { waitMs: 60_000 }, async () => {
              served++
              await sleep(20)
            })
            .catch((error) => {
              // The work is far shorter than the TTL, so only a stall of the machine lets its lease expire.
              if (error.reason !== 'expired' || !error.lateByMs) throw error
            }),
        )
        await until('handovers have begun', async () => served > 2)
        const end = await injectFault({ proxy, server: redis.server })
        await Promise.all(all).finally(end)
        assert.equal(served, 12)
      })
    }
  }
})
