/**
 * A proxy keeps the client's connection while the server behind it is killed and started without its data. No client
 * library can notice, and none does.
 */

import assert from 'node:assert/strict'
import { describe, test } from 'node:test'
import { setTimeout as sleep } from 'node:timers/promises'
import { endOfBelief } from '../../support/redis/belief.js'
import { now, ownerAt, type RedisFixture, redisFixture, untilQueued } from '../../support/redis/fixture.js'
import { type RedisServer, type RedisServerOptions, redisServer } from '../../support/servers/redis.js'
import { type ClientLibrary, loadDrivers, NEWEST_CLIENTS } from '../../support/servers/redis-clients.js'
import { until } from '../../support/until.js'

const TTL_MS = 7000
/** Several of these at once are a busy machine, on which a first connection takes long. */
const CALL_MS = 3500
const [ONE = assert.fail('no client library')] = NEWEST_CLIENTS
const CAREFUL = { maxTtlMs: TTL_MS, trustRestart: false }

/** Kills the server and starts it without its data, behind the back of all; who is idle is sure not to have noticed. */
async function replace(
  server: RedisServer,
  fixtures: readonly RedisFixture[],
  idle: readonly RedisFixture[],
): Promise<void> {
  for (const { proxy } of fixtures) proxy.keepClients()
  const before = idle.map(({ proxy }) => proxy.counts)
  await server.kill()
  await server.start({ empty: true })
  await until('the connections of the store were made anew behind it', async () =>
    idle.every(({ proxy }) => proxy.counts.reconnections >= 2),
  )
  // Time in which it could be noticed.
  await sleep(100)
  for (const [i, { proxy }] of idle.entries())
    assert.equal(proxy.counts.connections, before[i]?.connections, 'no client has noticed')
}

async function isRefused(fixture: RedisFixture, key: string): Promise<void> {
  await assert.rejects(fixture.leases.acquire(key, { waitMs: 0 }), (error: Error & { code?: string; why?: string }) => {
    assert.equal(error.code, 'ERR_LEASE_NOT_READY', error.message)
    assert.match(error.why ?? '', /^it started \d+ s ago, and it keeps no log of its writes/)
    return true
  })
}

/** Creates a test with its own server. */
function playing(
  library: ClientLibrary,
  how: RedisServerOptions,
  play: (server: RedisServer, fixture: () => Promise<RedisFixture>, fixtures: readonly RedisFixture[]) => Promise<void>,
): () => Promise<void> {
  return async () => {
    const server = await redisServer(how)
    const fixtures: RedisFixture[] = []
    const { password } = how
    try {
      await play(
        server,
        async () => {
          const fixture = await redisFixture(
            server,
            {
              ...library,
              open: (options) => library.open({ ...options, ...(password !== undefined && { password }) }),
            },
            { ttlMs: TTL_MS, callTimeoutMs: CALL_MS, store: CAREFUL },
          )
          fixtures.push(fixture)
          return fixture
        },
        fixtures,
      )
    } finally {
      await Promise.all(fixtures.map((fixture) => fixture.end()))
      await server.end()
    }
  }
}

/** Once the first life of the server has been watched for long enough. */
const held = (fixture: RedisFixture, key: string) =>
  fixture.leases.acquire(key, { heartbeat: false, waitMs: 4 * TTL_MS })

await loadDrivers()

describe('a restart without data that a proxy hides', { concurrency: true }, () => {
  for (const library of NEWEST_CLIENTS) {
    test(
      `${library.name}: the next step notices, whatever it is, and nothing is granted unseen`,
      playing(library, {}, async (server, fixture, fixtures) => {
        const [acquires, renews, releases, waits] = [await fixture(), await fixture(), await fixture(), await fixture()]
        const beats = await fixture()
        await Promise.all(fixtures.map(({ leases }, i) => leases.run(`ready ${i}`, async () => {})))
        const first = await held(acquires, 'first')
        const [second, third] = await Promise.all([held(renews, 'second'), held(releases, 'third')])
        const beating = await beats.leases.acquire('beating', { waitMs: 4 * TTL_MS })
        const taken = waits.leases.acquire('first', { waitMs: 6 * TTL_MS }).then((lease) => ({ lease, at: now() }))
        taken.catch(() => {})
        const beliefs = Promise.all([endOfBelief(first), endOfBelief(second), endOfBelief(beating)])
        await untilQueued(acquires.leases, 'first')
        await replace(server, fixtures, [acquires, renews, releases])

        await isRefused(acquires, 'fourth')
        // A server that was replaced is asked again within the same call.
        await assert.rejects(second.renew(), { code: 'ERR_LEASE_LOST' })
        await isRefused(renews, 'fourth')
        assert.equal(await third.release(), 'lost', 'it is not there to be released')
        const [ofFirst, ofSecond, ofBeating] = await beliefs
        assert.equal(ofFirst.reason, 'expired', 'nothing was asked for it')
        assert.equal(ofSecond.reason, 'missing')
        assert.equal(ofBeating.reason, 'missing')
        const { lease, at } = await taken
        assert.ok(at > ofFirst.lastHeldAt, `both believed for ${ofFirst.lastHeldAt - at} ms`)
        assert.ok(lease.fence > first.fence)
      }),
    )

    test(
      `${library.name}: noticed too where another client has used the new life first`,
      playing(library, {}, async (server, fixture, fixtures) => {
        const [acquires, renews] = [await fixture(), await fixture()]
        const [first, second] = await Promise.all([held(acquires, 'first'), held(renews, 'second')])
        await replace(server, fixtures, fixtures)

        const reckless = await redisFixture(server, library, {
          ttlMs: TTL_MS,
          callTimeoutMs: CALL_MS,
          store: { maxTtlMs: TTL_MS },
        })
        try {
          // All its scripts are known to the server by now.
          const given = await reckless.leases.acquire('first', { heartbeat: false })
          assert.ok(first.held, 'two believe, as trustRestart warns')
          await given.renew()
          await (await reckless.leases.acquire('second')).release()

          await isRefused(acquires, 'third')
          await assert.rejects(first.renew(), { code: 'ERR_LEASE_LOST', reason: 'taken' })
          await assert.rejects(second.renew(), { code: 'ERR_LEASE_LOST', reason: 'missing' })
          assert.equal(await ownerAt(server, 'first'), given.owner)
          assert.ok(given.held)
        } finally {
          await reckless.end()
        }
      }),
    )

    test(
      `${library.name}: with a password, which the proxy does not know`,
      playing(library, { password: 'secret' }, async (server, fixture, fixtures) => {
        const [acquires, beats] = [await fixture(), await fixture()]
        await held(acquires, 'first')
        const beating = await beats.leases.acquire('beating')
        await replace(server, fixtures, [acquires])
        await isRefused(acquires, 'second')
        assert.equal((await endOfBelief(beating)).reason, 'missing')
      }),
    )
  }

  test(
    'FLUSHALL while held: lost by the next renewal, another may be granted before that, and fences grow',
    playing(ONE, {}, async (server, fixture) => {
      const [one, other] = [await fixture(), await fixture()]
      await held(other, 'ready')
      const lease = await held(one, 'k')
      await server.send('FLUSHALL')
      const next = await other.leases.acquire('k', { waitMs: 4 * TTL_MS })
      assert.ok(next.fence > lease.fence)
      await assert.rejects(lease.renew(), { code: 'ERR_LEASE_LOST', reason: 'taken' })
      await server.send('FLUSHALL')
      await assert.rejects(next.renew(), { code: 'ERR_LEASE_LOST', reason: 'missing' })
      const last = await one.leases.acquire('k', { waitMs: 0 })
      assert.ok(last.fence > next.fence)
    }),
  )

  test(
    'a restart while the first question to the server is under way: its age counts from the answer',
    playing(ONE, {}, async (server, fixture) => {
      const { proxy, leases } = await fixture()
      proxy.keepClients()
      // The library's own greeting is answered after 300 ms; the question that follows arrives 1,400 ms after it was sent.
      proxy.delay({ replies: 300 })
      const tooSlow = assert.rejects(leases.acquire('k', { waitMs: 0 }), {
        code: /^ERR_LEASE_(UNAVAILABLE|NOT_READY)$/,
      })
      await sleep(150)
      proxy.delay({ requests: 1400 })
      await sleep(1350)
      const killedAt = now()
      await server.kill()
      await server.start({ empty: true })
      await tooSlow
      await sleep(300)
      proxy.heal()
      await assert.rejects(leases.acquire('k', { waitMs: 0 }), (error: Error & { retryAfterMs?: number }) => {
        const readyAt = now() + (error.retryAfterMs ?? 0)
        assert.ok(readyAt >= killedAt + TTL_MS, `ready ${killedAt + TTL_MS - readyAt} ms too soon: ${error.message}`)
        return true
      })
    }),
  )
})
