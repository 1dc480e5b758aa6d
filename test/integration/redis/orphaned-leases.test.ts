/** Lost and late replies must not leave orphaned leases. */

import assert from 'node:assert/strict'
import { describe, type TestContext, test } from 'node:test'
import { setTimeout as sleep } from 'node:timers/promises'
import type { Leases, LeasesOptions } from '../../../src/index.js'
import { PRESUMED_RELEASED } from '../../../src/util/presumed-release.js'
import { relay } from '../../support/network/relay.js'
import { acquireSoon, type RedisContext, redisContext } from '../../support/redis/context.js'
import { ownerAt, type RedisFixture, redisFixture } from '../../support/redis/fixture.js'
import { CLIENTS, type ClientLibrary, loadDrivers, NEWEST_CLIENTS } from '../../support/servers/redis-clients.js'
import { until } from '../../support/waiting/until.js'

const KEY = 'holdfast:lease:default:k'
const UNAVAILABLE = { code: 'ERR_LEASE_UNAVAILABLE' }

interface Setup {
  readonly redis: RedisContext
  /** Connected through a fault-injecting proxy. */
  readonly fixture: RedisFixture
  readonly others: Leases
}

async function setUp(t: TestContext, options: LeasesOptions = {}, library = CLIENTS[1]): Promise<Setup> {
  const redis = await redisContext(t)
  const fixture = await redisFixture(redis.server, library as ClientLibrary, { callTimeoutMs: 1_500, ...options })
  redis.atEnd(() => fixture.end())
  const others = await redis.leases()
  // Connect and load the scripts first, so that a lost reply belongs to a command that was executed.
  const first = await acquireSoon(fixture.leases, 'first', { heartbeat: false })
  await first.renew()
  await first.release()
  return { redis, fixture, others }
}

await loadDrivers()

// Each test has its own server and mostly waits.
describe('lost and late replies', { concurrency: true }, () => {
  for (const library of NEWEST_CLIENTS) {
    test(`B060: ${library.name}: a grant whose reply is lost is released before its TTL`, async (t) => {
      const { redis, fixture, others } = await setUp(t, {}, library)
      for (const next of [fixture.leases, others]) {
        // The lease may already be released, so use the counter as evidence of the grant.
        const fence = () => redis.server.send('GET', 'holdfast:fence')
        const before = await fence()
        fixture.proxy.loseReplies()
        await assert.rejects(fixture.leases.acquire('k', { waitMs: 0 }), UNAVAILABLE)
        assert.notEqual(await fence(), before, 'the server must have executed the request')
        fixture.proxy.heal()
        const lease = await acquireSoon(next, 'k')
        assert.equal(await lease.release(), 'released')
      }
    })
  }

  for (const library of NEWEST_CLIENTS) {
    test(`${library.name}: the release of a lost lease follows its unanswered renewal`, async (t) => {
      const { redis, fixture, others } = await setUp(t, {}, library)
      fixture.proxy.delay(30)
      const lease = await acquireSoon(fixture.leases, 'k', { ttlMs: 10_000, heartbeat: false })
      fixture.proxy.loseReplies()
      await assert.rejects(lease.renew(), UNAVAILABLE)
      // Only the release can free the key now.
      assert.equal(await redis.server.send('PEXPIRE', KEY, 600_000), 1)
      await until('the lease is lost', async () => !lease.held, 30_000)
      const releasing = lease.release()
      await others.run('k', { waitMs: 20_000 }, ({ fence }) => assert.ok(fence > lease.fence))
      assert.equal(await releasing, 'lost')
    })
  }

  test('a release reports that the server has lost the lease, although a renewal has no reply', async (t) => {
    const { redis, fixture } = await setUp(t, { callTimeoutMs: 4_000 })
    const lease = await acquireSoon(fixture.leases, 'k', { ttlMs: 30_000, heartbeat: false })
    fixture.proxy.loseReplies()
    await assert.rejects(lease.renew(), UNAVAILABLE)
    await redis.server.send('DEL', KEY)
    fixture.proxy.heal()
    assert.equal(await lease.release(), 'lost')
  })

  test('a release is only presumed while its copy on a stalled connection has no reply', async (t) => {
    const redis = await redisContext(t)
    let [latest, silent] = []
    const proxy = await relay(redis.server.port, (chunk, client) => {
      latest = client
      if (client !== silent) client.write(chunk)
    })
    redis.atEnd(proxy.close)
    const store = await redis.store({ client: { port: proxy.port } })
    const call = { signal: new AbortController().signal }
    const terms = { ttlMs: 8_000, lockDelayMs: 20_000, minHoldMs: 0, fenceFloor: 0n, queue: false }
    const claim = { key: { namespace: 'default', name: 'k' }, owner: 'a', life: 'outlives-process', ...terms }
    assert.equal((await store.acquire(claim, call)).kind, 'granted')
    silent = latest
    store.acquire(claim, call).catch(() => {})
    // The connection counts as stalled after an eighth of the TTL.
    await sleep(1_200)
    // The client cannot tell this loss from the effect of the copy.
    await redis.server.send('FLUSHDB')
    assert.deepEqual(await store.release(claim, call), PRESUMED_RELEASED)
  })

  test('B131: a wait that times out or is cancelled during a handover leaves the key free', async (t) => {
    const { redis, fixture, others } = await setUp(t)
    fixture.proxy.delay(1)
    const round = async (key: string, n: number) => {
      const holder = await others.acquire(key)
      const cancel = new AbortController()
      const isCancelled = n % 2 === 0
      const waiting = fixture.leases.acquire(key, { waitMs: isCancelled ? 20_000 : 40, signal: cancel.signal })
      const settled = waiting.then(
        (lease) => ({ lease }),
        () => ({ lease: null }),
      )
      // Release within a few milliseconds of the end of the wait.
      // Round 0 always succeeds and round 1 always fails, whatever the timing.
      if (n !== 1) setTimeout(() => void holder.release(), 37 + (n % 7))
      if (isCancelled && n !== 0) setTimeout(() => cancel.abort(), 40)
      const { lease } = await settled
      if (n < 2) assert.equal(lease !== null, n === 0)
      await holder.release()
      if (lease) {
        assert.equal(await ownerAt(redis.server, key), lease.owner)
        await lease.release()
      } else {
        // Any late grant must have been released, so the key is free well before its TTL.
        const next = await others.acquire(key, { waitMs: 8_000 })
        await next.release()
      }
    }
    await Promise.all(
      Array.from({ length: 8 }, async (_, row) => {
        for (let n = 0; n < 14; n++) await round(`k ${row}`, n + row)
      }),
    )
  })

  test('B173: a grant that arrives after the caller has given up is released', async (t) => {
    const { redis, fixture, others } = await setUp(t)
    const fence = () => redis.server.send('GET', 'holdfast:fence')
    for (const how of ['cancelled', 'timed out'] as const) {
      await fixture.leases.inspect('k')
      const before = await fence()
      fixture.proxy.hang()
      await assert.rejects(
        fixture.leases.acquire('k', how === 'cancelled' ? { signal: AbortSignal.timeout(50) } : { waitMs: 0 }),
      )
      assert.equal(await ownerAt(redis.server, 'k'), null)
      fixture.proxy.heal()
      await until('the late request is granted', async () => (await fence()) !== before)
      const lease = await others.acquire('k', { waitMs: 10_000 })
      assert.equal(await lease.release(), 'released')
    }
  })

  for (const library of NEWEST_CLIENTS) {
    test(`B198: ${library.name}: a lost renew or release reply is not reported as a lost lease`, async (t) => {
      const { redis, fixture } = await setUp(t, {}, library)
      const lease = await fixture.leases.acquire('k', { heartbeat: false })
      await redis.server.send('PEXPIRE', KEY, 15_000)
      fixture.proxy.loseReplies()
      await assert.rejects(lease.renew(), UNAVAILABLE)
      assert.ok(Number(await redis.server.send('PTTL', KEY)) > 15_000, 'the server must have executed the renewal')
      fixture.proxy.heal()
      await until('the store has reconnected', () => lease.renew().then(() => true))
      await lease.renew()
      assert.ok(lease.held)
      assert.equal(await ownerAt(redis.server, 'k'), lease.owner)

      fixture.proxy.loseReplies()
      const releasing = lease.release()
      await until('the release has run', async () => (await ownerAt(redis.server, 'k')) === null)
      fixture.proxy.heal()
      assert.notEqual(await releasing, 'lost')
    })
  }

  test('B043: an acquire on a paused server times out and leaves no lease behind', async (t) => {
    const { redis, fixture } = await setUp(t, { renewEveryMs: 100 })
    const fence = () => redis.server.send('GET', 'holdfast:fence')
    const before = await fence()
    await redis.server.send('CLIENT', 'PAUSE', 60_000, 'WRITE')
    await assert.rejects(fixture.leases.acquire('k', { waitMs: 100 }), UNAVAILABLE)
    await redis.server.send('CLIENT', 'UNPAUSE')
    await until('the late request is granted', async () => (await fence()) !== before)
    await until('it is released before its TTL', async () => (await redis.server.send('GET', KEY)) === null)
    await sleep(300)
    assert.equal(
      fixture.events.filter(({ type, key }) => key === 'k' && (type === 'renewed' || type === 'acquired')).length,
      0,
    )
  })

  test('B172: a release that is interrupted by a disconnect is retried', async (t) => {
    const { redis, fixture, others } = await setUp(t, { ttlMs: 20_000 })
    for (const lost of ['request', 'reply']) {
      const lease = await fixture.leases.acquire('k')
      const lostBytes = () => fixture.proxy.counts[lost === 'request' ? 'lostRequestBytes' : 'lostReplyBytes']
      if (lost === 'request') fixture.proxy.loseRequests()
      else fixture.proxy.loseReplies()
      const before = lostBytes()
      const releasing = lease.release()
      await until(`the ${lost} is lost`, async () => lostBytes() > before)
      fixture.proxy.cut()
      fixture.proxy.heal()
      assert.match(await releasing, /released|unknown/)
      const next = await others.acquire('k', { waitMs: 10_000 })
      assert.equal(await next.release(), 'released')
    }
    assert.equal(await redis.server.send('GET', KEY), null)
  })
})
