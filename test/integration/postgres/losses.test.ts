/** A holder's connection is slow, cut or ended, and the server is restarted while somebody believes. */
import assert from 'node:assert/strict'
import { once } from 'node:events'
import { describe, test } from 'node:test'
import { setTimeout as sleep } from 'node:timers/promises'
import type { Lease, Leases } from '../../../src/index.js'
import { postgresFixture } from '../../support/postgres/fixture.js'
import { until } from '../../support/until.js'

const now = () => performance.now()
const SESSION = { code: 'ERR_LEASE_LOST', reason: 'session' }
const held = (leases: Leases, count: number): Promise<Lease[]> =>
  Promise.all(Array.from({ length: count }, (_, number) => leases.acquire(`key ${number}`)))
const fixture = await postgresFixture()

describe('a lease on PostgreSQL', () => {
  test('B111 B119 B133: an administrator ends its session: told at once, the process lives, and the next acquisition works', async (t) => {
    const leases = fixture.leases(t)
    const lease = await leases.acquire('k')
    const told = once(lease.signal, 'abort')
    await fixture.server.sql(
      `select pg_terminate_backend(pid) from pg_locks where locktype = 'advisory' and objsubid = 1`,
    )
    await told
    assert.equal((lease.signal.reason as { reason: string }).reason, 'session')
    const next = await leases.acquire('k')
    assert.ok(next.fence > lease.fence)
    await next.release()
    await assert.rejects(lease.renew(), SESSION)
    assert.equal(await lease.release(), 'lost')
  })

  test('one heartbeat takes twice the time that a call has: none of 50 leases is lost; the connection is cut: all are told at once', async (t) => {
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
    await until('the answers have come', async () => first.remainingMs > 28_500)
    assert.deepEqual(new Set(all.map((lease) => lease.held)), new Set([true]))
    proxy.cut()
    await until('all are told', async () => all.every((lease) => lease.signal.aborted))
    for (const { signal } of all) assert.equal(signal.reason.reason, 'session')
    await Promise.all(all.map((lease) => lease.release()))
    await (await leases.acquire('key 0')).release()
  })

  for (const [what, strike] of [
    ['the server is restarted at once', async () => fixture.server.stopNow().then(() => fixture.server.start())],
    [
      'an unrelated process of the server is killed with -9, and so all others end',
      async () => {
        const other = fixture.server.client()
        await other.connect()
        const { rows } = await other.query('select pg_backend_pid() as pid')
        process.kill(rows[0].pid, 'SIGKILL')
        await until('it answers again', () => fixture.server.sql('select 1').then(() => true))
      },
    ],
  ] as const) {
    test(`B109: ${what} while a holder is cut off: nobody else holds before it has stopped believing`, async (t) => {
      const proxy = await fixture.proxy(t)
      const settings = { maxTtlMs: 3_000, trustRestart: false }
      const leases = fixture.leases(t, { ttlMs: 3_000 }, settings, { port: proxy.port })
      const lease = await leases.acquire('k')
      proxy.hole()
      let lostAt = Number.NaN
      lease.signal.addEventListener('abort', () => {
        lostAt = now()
      })
      await strike()
      const others = fixture.leases(t, { ttlMs: 3_000 }, settings)
      // It may not have noticed yet what was done to it, or be recovering.
      await until('it is not ready', async () => {
        const refused = await others.tryAcquire('k').catch(({ code }) => code)
        assert.ok(typeof refused === 'string', 'granted')
        return refused === 'ERR_LEASE_NOT_READY'
      })
      const next = await others.acquire('k')
      const heldAt = now()
      t.diagnostic(`the next one holds ${(heldAt - lostAt).toFixed(0)} ms after the first had stopped`)
      assert.ok(heldAt > lostAt, `held at ${heldAt}, lost at ${lostAt}`)
      assert.ok(next.fence > lease.fence)
      await Promise.all([lease.release(), next.release()])
    })
  }

  test('B118: everything is dropped silently while it is held: told at its deadline, and the next acquisition has a new connection', async (t) => {
    const proxy = await fixture.proxy(t)
    const leases = fixture.leases(t, { ttlMs: 3_000 }, {}, { port: proxy.port })
    const lease = await leases.acquire('k')
    proxy.hole()
    await once(lease.signal, 'abort')
    assert.equal(lease.signal.reason.reason, 'expired')
    proxy.heal()
    // The server frees the key by itself soon after: see the next file.
    await Promise.all([lease.release(), (await leases.acquire('k', { waitMs: 30_000 })).release()])
  })

  test('B135: settings that end sessions or statements are none of its business', async (t) => {
    const options =
      '-c idle_session_timeout=1500 -c idle_in_transaction_session_timeout=500 -c statement_timeout=100 -c default_transaction_read_only=on'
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

  test('B112: its connection is ended while nobody holds anything: the process lives, and the next acquisition works', async (t) => {
    const leases = fixture.leases(t, {}, {}, { application_name: 'idle' })
    await (await leases.acquire('k')).release()
    const ended = await fixture.number(
      `select count(pg_terminate_backend(pid)) from pg_stat_activity where application_name = 'idle'`,
    )
    assert.equal(ended, 1)
    await until(
      'it has gone',
      async () => (await fixture.number(`select count(*) from pg_stat_activity where application_name = 'idle'`)) === 0,
    )
    await (await leases.acquire('k', { waitMs: 0 })).release()
  })

  test('B115: server and holder are killed while somebody waits: the wait goes on through the recovery', async (t) => {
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
