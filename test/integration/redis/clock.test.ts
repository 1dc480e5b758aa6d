/** One-hour jumps of the server's wall clock, which determines lease expiry. */

import assert from 'node:assert/strict'
import { describe, test } from 'node:test'
import { setTimeout as sleep } from 'node:timers/promises'
import { redisStore } from '../../../src/stores/redis.js'
import { EventLog, waitForLoss } from '../../support/redis/events.js'
import { now, ownerAt, type RedisFixture, redisFixture, untilQueued } from '../../support/redis/fixture.js'
import { type RedisServer, redisServer } from '../../support/servers/redis.js'
import { CLIENTS } from '../../support/servers/redis-clients.js'
import { until } from '../../support/waiting/until.js'

const HOUR_MS = 3_600_000
const TTL_MS = 5000
const WAIT_MS = TTL_MS + 1000
const [LIBRARY = assert.fail('no client library')] = CLIENTS

async function withServer(
  body: (
    server: RedisServer,
    fixture: (log?: EventLog | null, trustRestart?: boolean) => Promise<RedisFixture>,
  ) => Promise<void>,
): Promise<void> {
  const server = await redisServer({ clock: true })
  const fixtures: RedisFixture[] = []
  try {
    await body(server, async (log, trustRestart = true) => {
      const observe = log && { observe: log.observe }
      const fixture = await redisFixture(server, LIBRARY, {
        ttlMs: TTL_MS,
        // Allow for slow calls on a loaded machine.
        callTimeoutMs: TTL_MS / 2,
        store: { maxTtlMs: TTL_MS, trustRestart },
        ...observe,
      })
      fixtures.push(fixture)
      return fixture
    })
  } finally {
    await Promise.all(fixtures.map((fixture) => fixture.end()))
    await server.end()
  }
}

const acquireNow = ({ leases }: RedisFixture, key: string) => leases.acquire(key, { waitMs: 0 })

describe('server clock jumps', { concurrency: true }, () => {
  test('B079: a forward jump expires leases, renewals detect it, and fencing tokens increase', () =>
    withServer(async (server, fixture) => {
      const [one, other] = [await fixture(), await fixture()]
      const gone = await one.leases.acquire('gone')
      await acquireNow(other, 'other')
      const taken = await one.leases.acquire('taken', { heartbeat: false })
      const loss = waitForLoss(gone)
      server.stepClock(HOUR_MS)
      const next = await acquireNow(other, 'taken')
      // This overlap is why the documentation recommends slewing the clock.
      assert.ok(taken.held, 'both holders consider the lease valid until the first one renews')
      assert.ok(next.fence > taken.fence)
      assert.equal(await ownerAt(server, 'gone'), null)
      await assert.rejects(taken.renew(), { code: 'ERR_LEASE_LOST', reason: 'taken' })
      const goneLoss = await loss
      assert.equal(goneLoss.reason, 'missing')

      const again = await acquireNow(one, 'gone')
      assert.ok(again.fence > next.fence)
      await sleep(TTL_MS + 200)
      assert.ok(again.held && next.held, 'leases work normally after the jump')
    }))

  test('a backward jump prolongs the lease of a dead holder, and fencing tokens increase', () =>
    withServer(async (server, fixture) => {
      const log = new EventLog()
      const [one, other] = [await fixture(), await fixture(log)]
      const alive = await one.leases.acquire('alive')
      const dying = await fixture()
      const dead = await dying.leases.acquire('dead')
      dying.proxy.hole()
      server.stepClock(-HOUR_MS)
      const fresh = await acquireNow(other, 'fresh')
      assert.ok(fresh.fence > dead.fence, 'the fencing token must not go back with the clock')
      await sleep(TTL_MS + 200)
      assert.ok(alive.held && fresh.held && !dead.held)

      await assert.rejects(other.leases.acquire('dead', { waitMs: 0 }), { code: 'ERR_LEASE_HELD' })
      const { retryAfterMs = 0 } = log.attempts('dead')[0] ?? {}
      assert.ok(Math.abs(retryAfterMs - HOUR_MS) < 2 * WAIT_MS, `retryAfterMs was ${retryAfterMs}`)
      const released = acquireWithWait(other, 'alive')
      await untilQueued(one.leases, 'alive')
      assert.equal(await alive.release(), 'released')
      assert.ok((await released).fence > fresh.fence, 'a waiter still acquires a released key')

      assert.equal((await other.leases.revoke('dead', { force: true })).kind, 'freed')
      const next = await acquireNow(other, 'dead')
      assert.ok(next.fence > fresh.fence)
    }))

  for (const [description, byMs] of [
    ['ahead of', HOUR_MS],
    ['behind', -HOUR_MS],
  ] as const) {
    test(`uptime is ignored if the server starts with its clock an hour ${description} the client's`, () =>
      withServer(async (server, fixture) => {
        const before = await acquireNow(await fixture(), 'k')
        await server.kill()
        server.stepClock(byMs)
        await server.start({ empty: true })
        // The reported uptime now exceeds the grace period.
        await sleep(WAIT_MS + 100)
        const log = new EventLog()
        const cautious = await fixture(log, false)
        const beganAt = now()
        const lease = await cautious.leases.acquire('k', { waitMs: 3 * WAIT_MS })
        const waitedMs = now() - beganAt
        assert.ok(waitedMs >= WAIT_MS, `waited for ${waitedMs} ms`)
        const why = log.attempts('k')[0]?.why ?? ''
        assert.match(
          why,
          new RegExp(`uptime is unreliable \\(its clock is 3(60|59)[0-9] s ${description} this host's\\).*NTP`),
        )
        assert.doesNotMatch(why, /AOF|appendonly/)
        // Losing the counter while the clock goes back lowers the token. This is why fencing is 'volatile'.
        assert.equal(lease.fence > before.fence, byMs > 0)
        const another = await cautious.leases.acquire('another', { waitMs: 0 })
        assert.ok(another.fence > lease.fence)
      }))

    test(`a ${byMs > 0 ? 'forward' : 'backward'} jump does not shorten the restart grace period`, () =>
      withServer(async (server, fixture) => {
        const log = new EventLog()
        const [watching, late] = [await fixture(log, false), await fixture(null, false)]
        const startedAt = now()
        await server.kill()
        await server.start({ empty: true })
        const waiting = watching.leases.acquire('k', { waitMs: 3 * WAIT_MS }).then(() => now() - startedAt)
        waiting.catch(() => {})
        await until('the first attempt has ended', async () => log.attempts('k').length > 0)
        assert.equal(log.attempts('k')[0]?.outcome, 'not-ready')
        server.stepClock(byMs)
        await sleep(200)
        const clockProblem = byMs > 0 ? /its clock is 3(60|59)[0-9] s ahead/ : /its clock jumped/
        const refused = { code: 'ERR_LEASE_NOT_READY', message: clockProblem }
        const seenAt = now()
        await assert.rejects(late.leases.acquire('other', { waitMs: 0 }), refused)
        const waitedMs = await waiting
        assert.ok(waitedMs >= TTL_MS, `granted after ${waitedMs} ms`)
        await late.leases.acquire('other', { waitMs: 2 * WAIT_MS })
        assert.ok(now() - seenAt >= WAIT_MS, 'a later client starts the grace period when it first connects')
      }))
  }

  test('probe() reports clock skew', () =>
    withServer(async (server) => {
      server.stepClock(HOUR_MS)
      const client = await LIBRARY.open({ port: server.port, connect: false })
      const store = redisStore(client)
      const { findings } = await store.probe({ signal: new AbortController().signal })
      await store.close()
      LIBRARY.close(client)
      const finding = findings.find(({ message }) => message.includes('apart'))
      assert.equal(finding?.level, 'warning')
      assert.match(finding?.message ?? '', /clocks are 3[56]\d{5} ms apart.*NTP/)
    }))
})

const acquireWithWait = ({ leases }: RedisFixture, key: string) => leases.acquire(key, { waitMs: 20_000 })
