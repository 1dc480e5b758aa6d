/** Lease loss through slow or broken connections and server restarts. */
import assert from 'node:assert/strict'
import { once } from 'node:events'
import { describe, test } from 'node:test'
import { setTimeout as sleep } from 'node:timers/promises'
import type { Lease, Leases } from '../../../src/index.js'
import { plainClaim } from '../../support/core/claims.js'
import { postgresFixture } from '../../support/postgres/fixture.js'
import { until } from '../../support/waiting/until.js'

const now = () => performance.now()
const SESSION = { code: 'ERR_LEASE_LOST', reason: 'session' }
const held = (leases: Leases, count: number): Promise<Lease[]> =>
  Promise.all(Array.from({ length: count }, (_, number) => leases.acquire(`key ${number}`)))
const fixture = await postgresFixture()

describe('a lease on PostgreSQL', () => {
  test('B111 B119 B133: terminating the session aborts the lease, and the store reconnects', async (t) => {
    const leases = fixture.leases(t)
    const lease = await leases.acquire('k')
    const aborted = once(lease.signal, 'abort')
    await fixture.server.sql(
      `select pg_terminate_backend(pid) from pg_locks where locktype = 'advisory' and objsubid = 1`,
    )
    await aborted
    assert.equal((lease.signal.reason as { reason: string }).reason, 'session')
    const next = await leases.acquire('k')
    assert.ok(next.fence > lease.fence)
    await next.release()
    await assert.rejects(lease.renew(), SESSION)
    assert.equal(await lease.release(), 'lost')
  })

  test('I20: a slow renewal loses none of 50 leases, and a closed connection loses them all', async (t) => {
    const proxy = await fixture.proxy(t)
    const leases = fixture.leases(
      t,
      { ttlMs: 30_000, renewEveryMs: 1_000, callTimeoutMs: 1_000 },
      {},
      { port: proxy.port },
    )
    const all = await held(leases, 50)
    const [first] = all as [Lease]
    proxy.delay({ replies: 2_000 })
    await sleep(2_500)
    proxy.heal()
    await until('the renewals have completed', async () => first.remainingMs > 28_500)
    assert.deepEqual(new Set(all.map((lease) => lease.held)), new Set([true]))
    proxy.cut()
    await until('all leases are aborted', async () => all.every((lease) => lease.signal.aborted))
    for (const { signal } of all) assert.equal(signal.reason.reason, 'session')
    await Promise.all(all.map((lease) => lease.release()))
    await (await leases.acquire('key 0')).release()
  })

  for (const [what, injectFault] of [
    ['an immediate restart', async () => fixture.server.stopNow().then(() => fixture.server.start())],
    [
      'a crash of an unrelated backend',
      async () => {
        const other = fixture.server.client()
        await other.connect()
        const { rows } = await other.query('select pg_backend_pid() as pid')
        process.kill(rows[0].pid, 'SIGKILL')
        await until('the server responds again', () => fixture.server.sql('select 1').then(() => true))
      },
    ],
  ] as const) {
    test(`B109: after ${what}, the key is not granted until a partitioned holder has lost its lease`, async (t) => {
      const proxy = await fixture.proxy(t)
      const settings = { maxTtlMs: 3_000, trustRestart: false }
      const leases = fixture.leases(t, { ttlMs: 3_000 }, settings, { port: proxy.port })
      const lease = await leases.acquire('k')
      proxy.hole()
      let lostAt = Number.NaN
      lease.signal.addEventListener('abort', () => {
        lostAt = now()
      })
      await injectFault()
      const others = fixture.leases(t, { ttlMs: 3_000 }, settings)
      // The server may not have noticed the fault yet, or may still be recovering.
      await until('it is not ready', async () => {
        const refused = await others.tryAcquire('k').catch(({ code }) => code)
        assert.ok(typeof refused === 'string', 'granted')
        return refused === 'ERR_LEASE_NOT_READY'
      })
      const next = await others.acquire('k')
      const heldAt = now()
      t.diagnostic(`acquired ${(heldAt - lostAt).toFixed(0)} ms after the previous lease was lost`)
      assert.ok(heldAt > lostAt, `held at ${heldAt}, lost at ${lostAt}`)
      assert.ok(next.fence > lease.fence)
      await Promise.all([lease.release(), next.release()])
    })
  }

  test('B118: if all packets are dropped, the lease expires and the next acquisition reconnects', async (t) => {
    const proxy = await fixture.proxy(t)
    const leases = fixture.leases(t, { ttlMs: 3_000 }, {}, { port: proxy.port })
    const lease = await leases.acquire('k')
    proxy.hole()
    await once(lease.signal, 'abort')
    assert.equal(lease.signal.reason.reason, 'expired')
    proxy.heal()
    // The server's idle timeout frees the key; see takeover.test.ts.
    await Promise.all([lease.release(), (await leases.acquire('k', { waitMs: 30_000 })).release()])
  })

  test('B135: default timeouts do not affect leases', async (t) => {
    const options = '-c idle_session_timeout=1500 -c idle_in_transaction_session_timeout=500 -c statement_timeout=100'
    const leases = fixture.leases(t, {}, {}, { options })
    const lease = await leases.acquire('k')
    await sleep(2_500)
    await lease.renew()
    assert.equal(lease.held, true)
    await lease.release()
  })

  test('B126: the lock is taken once, and one release frees it', async (t) => {
    const leases = fixture.leases(t)
    const lease = await leases.acquire('once')
    await lease.renew()
    assert.equal(await lease.release(), 'released')
    assert.equal(
      await fixture.number(
        `select count(*) from pg_locks where locktype = 'advisory' and objid::bigint % 2 = 0 and objsubid = 1`,
      ),
      0,
    )
  })

  test('B112: the store reconnects after its idle connection is terminated', async (t) => {
    const leases = fixture.leases(t, {}, {}, { application_name: 'idle' })
    await (await leases.acquire('k')).release()
    const ended = await fixture.number(
      `select count(pg_terminate_backend(pid)) from pg_stat_activity where application_name = 'idle'`,
    )
    assert.equal(ended, 1)
    await until(
      'the session has ended',
      async () => (await fixture.number(`select count(*) from pg_stat_activity where application_name = 'idle'`)) === 0,
    )
    await (await leases.acquire('k', { waitMs: 0 })).release()
  })

  test('B115: a wait continues through a server crash and recovery', async (t) => {
    const holder = await fixture.leases(t).acquire('k')
    const waiting = fixture.leases(t).acquire('k')
    await until(
      'it is queued',
      async () =>
        (await fixture.number(`select count(*) from pg_locks where locktype = 'advisory' and objsubid = 2`)) === 1,
    )
    await fixture.server.kill()
    await fixture.server.start()
    await (await waiting).release()
    assert.equal(await holder.release(), 'lost')
  })

  test('B139: a thousand refused acquisitions leave one connection', async (t) => {
    const [holder, leases] = [fixture.leases(t), fixture.leases(t, {}, {}, { application_name: 'refused' })]
    const lease = await holder.acquire('k')
    for (let round = 0; round < 20; round++)
      assert.deepEqual(
        new Set(await Promise.all(Array.from({ length: 50 }, () => leases.tryAcquire('k')))),
        new Set([null]),
      )
    assert.equal(await fixture.number(`select count(*) from pg_stat_activity where application_name = 'refused'`), 1)
    await lease.release()
  })
})

test('a renewal fails if the lease expires while the reply is in transit', async (t) => {
  const proxy = await fixture.proxy(t)
  const store = fixture.store(t, {}, { port: proxy.port })
  const uncancelled = { signal: new AbortController().signal }
  // A long lease keeps the session open if it stalls.
  await store.acquire(
    plainClaim('anchor', { key: { namespace: 'default', name: 'anchor' }, ttlMs: 30_000 }),
    uncancelled,
  )
  const claim = plainClaim('late', { key: { namespace: 'default', name: 'late' }, ttlMs: 400 })
  const granted = await store.acquire(claim, uncancelled)
  assert.ok(granted.kind === 'granted')
  proxy.delay({ replies: 700 })
  assert.equal((await store.renew({ ...claim, fence: granted.fence, ttlMs: 30_000 }, uncancelled)).kind, 'lost')
})
