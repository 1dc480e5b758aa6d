/** Closed and unresponsive connections and script cache flushes, with every driver's default options. */

import assert from 'node:assert/strict'
import { describe, type TestContext, test } from 'node:test'
import { setTimeout as sleep } from 'node:timers/promises'
import type { Leases, LeasesOptions } from '../../../src/index.js'
import { acquireSoon, redisContext } from '../../support/redis/context.js'
import { type RedisFixture, redisFixture, untilQueued, untilRenewed } from '../../support/redis/fixture.js'
import { type RedisServer, redisServer } from '../../support/servers/redis.js'
import { CLIENTS, type ClientLibrary, loadDrivers } from '../../support/servers/redis-clients.js'
import { settle } from '../../support/waiting/settle.js'
import { until } from '../../support/waiting/until.js'

const UNAVAILABLE = { code: 'ERR_LEASE_UNAVAILABLE' }

async function behindProxy(
  t: TestContext,
  library: ClientLibrary,
  options: LeasesOptions,
): Promise<{ server: RedisServer; fixture: RedisFixture }> {
  const server = await redisServer()
  const fixture = await redisFixture(server, library, options)
  t.after(async () => {
    await fixture.end()
    await server.end()
  })
  return { server, fixture }
}

const isUnavailable = (call: Promise<unknown>, description: string) => assert.rejects(call, UNAVAILABLE, description)

const acquires = (leases: Leases, when: string) =>
  [0, 500].map((waitMs) => isUnavailable(leases.acquire('k', { waitMs }), `${when}: acquire, wait ${waitMs} ms`))

await loadDrivers(CLIENTS)

// These tests mostly wait, so they run concurrently.
describe('each client library with its defaults', { concurrency: 6 }, () => {
  for (const library of CLIENTS) {
    test(`B048 B100: ${library.name}: every call settles if the server is down or unresponsive`, async (t) => {
      const { server, fixture } = await behindProxy(t, library, { callTimeoutMs: 1_500 })
      fixture.proxy.hole()
      await Promise.all(acquires(fixture.leases, 'unresponsive from the start'))
      fixture.proxy.heal()
      const lease = await acquireSoon(fixture.leases, 'held', { heartbeat: false })
      await server.kill()
      await Promise.all([
        ...acquires(fixture.leases, 'after the server was killed'),
        isUnavailable(lease.renew(), 'renew'),
        isUnavailable(fixture.leases.inspect('k'), 'inspect'),
      ])
      assert.notEqual(await lease.release(), 'released')
      await server.start()
      await (await acquireSoon(fixture.leases, 'k')).release()
    })

    test(`B099: ${library.name}: a disconnect fails pending calls, and later calls reconnect`, async (t) => {
      const { fixture } = await behindProxy(t, library, { renewEveryMs: 500, callTimeoutMs: 20_000 })
      const renewing = await fixture.leases.acquire('renewing')
      // Disable the heartbeat, so that the manual renewal below cannot join one that is in flight.
      const lease = await fixture.leases.acquire('held', { heartbeat: false, ttlMs: 30_000 })
      for (let round = 0; round < 3; round++) {
        // Block both requests and replies.
        fixture.proxy.hang()
        // This call may fail, or succeed on the next connection.
        const acquiring = fixture.leases.tryAcquire('k').catch((error) => assert.equal(error.code, UNAVAILABLE.code))
        const broken = { ...UNAVAILABLE, message: /connection lost|ECONNRESET|closed/ }
        const others = [assert.rejects(lease.renew(), broken), assert.rejects(fixture.leases.inspect('held'), broken)]
        await settle(10)
        fixture.proxy.heal()
        fixture.proxy.cut()
        await Promise.all(others)
        await (await acquiring)?.release()
        assert.ok(lease.held)
        assert.equal((await fixture.leases.inspect('held'))?.fence, lease.fence, 'the next one works')
      }
      await untilRenewed(fixture.events, 'renewing')
      assert.equal(await renewing.release(), 'released')
      await lease.release()
    })

    test(`B103: ${library.name}: holders and waiters survive the server closing their connections`, async (t) => {
      const redis = await redisContext(t)
      const ours = await redis.contender({ library }, { ttlMs: 9_000, renewEveryMs: 300 })
      const others = await redis.contender({ library }, { ttlMs: 9_000, renewEveryMs: 300 })
      const lease = await ours.leases.acquire('k')
      // A client that has never had a reply does not wait through an outage.
      assert.equal(await others.leases.tryAcquire('k'), null)
      const waiting = others.leases.acquire('k')
      await untilQueued(ours.leases, 'k')
      for (let round = 0; round < 5; round++) {
        await redis.server.send('CLIENT', 'KILL', 'TYPE', 'normal')
        await redis.server.send('CLIENT', 'KILL', 'TYPE', 'pubsub')
        await sleep(150)
      }
      await untilRenewed(ours.events, 'k')
      assert.ok(lease.held)
      await until('the waiter has resubscribed', async () =>
        /:turns:/.test(`${await redis.server.send('PUBSUB', 'CHANNELS')}`),
      )
      await lease.release()
      const next = await waiting
      await next.release()

      // Let the server's idle timeout close the connections.
      await redis.server.send('CONFIG', 'SET', 'timeout', '1')
      await until(
        'the server has closed the idle connections',
        async () => !/cmd=eval/.test(`${await redis.server.send('CLIENT', 'LIST')}`),
      )
      const again = await ours.leases.tryAcquire('k')
      assert.ok(again)
      assert.equal(await others.leases.tryAcquire('k'), null)
      assert.equal(await again.release(), 'released')
    })

    test(`B106: ${library.name}: repeated SCRIPT FLUSH does not affect leases`, async (t) => {
      const redis = await redisContext(t)
      const { leases, events } = await redis.contender({ library }, { renewEveryMs: 200 })
      const held = await Promise.all(Array.from({ length: 5 }, (_, n) => leases.acquire(`held ${n}`)))
      const flush = () => redis.server.send('SCRIPT', 'FLUSH')
      for (let round = 0; round < 10; round++) {
        await flush()
        const [, ...acquired] = await Promise.all([
          flush(),
          ...Array.from({ length: 8 }, (_, n) => leases.acquire(`k ${n}`)),
        ])
        const [, ...outcomes] = await Promise.all([flush(), ...acquired.map((lease) => lease.release())])
        assert.deepEqual([...new Set(outcomes)], ['released'])
      }
      await untilRenewed(events, 'held 0')
      assert.deepEqual(
        held.filter((lease) => !lease.held),
        [],
      )
      const bad = events.filter((event) => event.type === 'at-risk' || event.type === 'lost')
      assert.deepEqual(bad, [])
      await Promise.all(held.map((lease) => lease.release()))
    })
  }
})
