/** PgBouncer, client-side pools, standbys and promotion. */
import assert from 'node:assert/strict'
import { describe, test } from 'node:test'
import pg from 'pg'
import { postgresGuard } from '../../../src/fencing/index.js'
import { createLeases, StoreUnsafeError } from '../../../src/index.js'
import { type Connect, postgresStore } from '../../../src/stores/postgres.js'
import { postgresFixture } from '../../support/postgres/fixture.js'
import { TRUST_RESTART } from '../../support/postgres/harness.js'
import { pgbouncer } from '../../support/servers/pgbouncer.js'
import { postgresStandby } from '../../support/servers/postgres.js'
import { unansweredFixture } from '../../support/sql-session/unanswered.js'
import { until } from '../../support/waiting/until.js'

const call = { signal: new AbortController().signal }
const fixture = await postgresFixture()

describe('a pooler', () => {
  for (const mode of ['session', 'transaction'] as const) {
    test(`B124: an undeclared pooler in ${mode} mode is refused`, async (t) => {
      const pooler = await pgbouncer(fixture.server, mode)
      t.after(() => pooler.end())
      const leases = fixture.leases(t, {}, {}, { port: pooler.port })
      await assert.rejects(leases.acquire('k', { waitMs: 10_000 }), (error) => {
        assert.ok(error instanceof StoreUnsafeError)
        assert.match(error.message, /pooler was detected.*pooler: 'session'.*postgresTableStore/)
        return true
      })
      const { findings } = await fixture.store(t, {}, { port: pooler.port }).probe(call)
      assert.deepEqual(
        findings.map(({ level }) => level),
        ['unsafe', 'warning'],
      )
      const timeout = await fixture.server.sql('show statement_timeout', { port: pooler.port })
      assert.deepEqual(timeout, ['0'], 'the refused client left no setting on a pooled backend')
    })
  }

  test('a pooled backend that kept an unanswered grant is reported, and not terminated', async (t) => {
    const pooler = await pgbouncer(fixture.server, 'session')
    const { database } = fixture.server
    const pooled = { ...database, config: { ...database.config, port: pooler.port } }
    const { store, other, claimOf, isGranted, loseGrant } = await unansweredFixture(t, pooled, { pooler: 'session' })
    t.after(() => pooler.end())
    await loseGrant(claimOf('pooled'))
    await assert.rejects(store.release(claimOf('pooled'), call), { effect: 'unknown', message: /still locked/ })
    await assert.rejects(store.acquire(claimOf('pooled', 'next'), call), /still locked/)
    assert.ok(!(await isGranted(other, claimOf('pooled', 'next'))))
  })

  test("B125: in declared session mode, a killed holder's key is freed before its TTL ends", async (t) => {
    const pooler = await pgbouncer(fixture.server, 'session')
    t.after(() => pooler.end())
    const { SessionWorker } = await import('../../support/sql-session/workers.js')
    const options = { ...TRUST_RESTART, pooler: 'session' } as const
    const config = { host: '127.0.0.1', port: pooler.port, user: 'postgres', database: 'postgres' }
    const holder = new SessionWorker({ config, options, ttlMs: 30_000 })
    await holder.waitFor('held')
    const leases = fixture.leases(t, {}, options, { port: pooler.port })
    assert.equal(await leases.tryAcquire('k'), null)
    const waiting = leases.acquire('k', { waitMs: 15_000 })
    await holder.kill()
    await (await waiting).release()
  })

  test('the idle timeout reaches the primary through a proxy that sends each lone select to a standby', async (t) => {
    // Pgpool-II with write_function_list does not know that set_config() changes the session.
    const isBalanced = (text: string) => /^\s*select set_config[^;]*$/.test(text)
    const clients: pg.Client[] = []
    class Routed extends pg.Client {
      override query(...args: unknown[]): never {
        const text = typeof args[0] === 'string' ? args[0] : (args[0] as pg.QueryConfig).text
        const sent = isBalanced(text) ? [{ ...Object(args[0]), text: "select ''" }, ...args.slice(1)] : args
        return Reflect.apply(super.query, this, sent) as never
      }
    }
    const connect = () => clients[clients.push(new Routed(fixture.server.config)) - 1]
    const leases = createLeases(postgresStore(connect, TRUST_RESTART))
    t.after(() => leases.close())
    await leases.inspect('routed')
    await using _lease = await leases.acquire('routed', { ttlMs: 20_000 })
    const { rows } = await clients[0].query('show idle_session_timeout')
    assert.deepEqual(rows, [{ idle_session_timeout: '21400ms' }])
  })

  const NOT_SESSION = { code: 'ERR_LEASE_UNSAFE', message: /not in session mode.*postgresTableStore/ }

  test('transaction mode declared as session: a second client on the same backend is refused', async (t) => {
    const { port, end } = await pgbouncer(fixture.server, 'transaction', 1)
    const open = () => fixture.leases(t, {}, { pooler: 'session' }, { port })
    const [holder, other] = [open(), open()]
    t.after(end)
    const lease = await holder.acquire('shared')
    await assert.rejects(other.tryAcquire('shared'), NOT_SESSION)
    const { findings } = await fixture.store(t, { pooler: 'session' }, { port }).probe(call)
    assert.match(findings.find(({ level }) => level === 'unsafe')?.message ?? '', NOT_SESSION.message)
    await lease.renew()
    await lease.release()
  })

  /** Leaves a transaction open on the backend that has the lock. A background request may have opened a second one. */
  async function occupyLockingBackend(port: number) {
    const clients = [fixture.server.client({ port }), fixture.server.client({ port })]
    const hasLock = []
    for (const client of clients) {
      await client.connect()
      await client.query('begin')
      const { rowCount } = await client.query(
        "select from pg_locks where locktype = 'advisory' and pid = pg_backend_pid()",
      )
      hasLock.push(rowCount > 0)
    }
    const other = clients[hasLock.indexOf(false)]
    await other.query('commit')
    await other.end()
    return clients[hasLock.indexOf(true)]
  }

  // Unnamed statements imitate a pooler that tracks prepared statements, such as PgBouncer 1.21.
  for (const statements of ['prepared', 'unnamed'])
    test(`transaction mode declared as session: ${statements} statements lock no other backend`, async (t) => {
      const { port, end } = await pgbouncer(fixture.server, 'transaction', 2)
      const connect = () => {
        const client = fixture.server.client({ port })
        const send = client.query.bind(client)
        const query = ({ name, ...request }: pg.QueryConfig) => send(request)
        return statements === 'prepared' ? client : Object.assign(client, { query })
      }
      const leases = createLeases(postgresStore(connect, { ...TRUST_RESTART, pooler: 'session' }), { ttlMs: 30_000 })
      t.after(() => leases.close().finally(end))
      const lease = await leases.acquire(statements)
      const application = await occupyLockingBackend(port)
      await assert.rejects(leases.tryAcquire('moved'), NOT_SESSION)
      await until('the earlier lease is lost', async () => !lease.held)
      await lease.release()
      assert.equal(await fixture.leases(t).inspect('moved'), null)
      await application.end()
    })

  test('control: in transaction mode, two clients obtain the same advisory lock', async (t) => {
    const pooler = await pgbouncer(fixture.server, 'transaction', 1)
    t.after(() => pooler.end())
    const config = { port: pooler.port }
    const [one, two] = [fixture.server.client(config), fixture.server.client(config)]
    await Promise.all([one.connect(), two.connect()])
    const tryLock = async (client: typeof one) =>
      (await client.query('select pg_try_advisory_lock(77) as got')).rows[0].got
    assert.deepEqual([await tryLock(one), await tryLock(two)], [true, true])
    await Promise.all([one.end(), two.end()])
  })
})

describe('the connect function', () => {
  const acquire = async (connect: Connect): Promise<void> => {
    const leases = createLeases(postgresStore(connect, TRUST_RESTART))
    await leases.acquire('made', { waitMs: 0 }).then((lease) => lease.release())
    await leases.close()
  }

  test('may be async or fail, and a pooled client is refused and returned to its pool', async () => {
    await acquire(async () => fixture.server.client())
    await assert.rejects(
      acquire(() => Promise.reject(new Error('no password today'))),
      {
        code: 'ERR_LEASE_UNAVAILABLE',
        message: /no password today$/,
      },
    )
    const pool = new pg.Pool({ connectionString: fixture.server.url(), max: 1 })
    for (let round = 0; round < 3; round++)
      await assert.rejects(
        acquire(() => pool.connect()),
        { code: 'ERR_LEASE_UNSAFE', message: /already connected.*postgresTableStore/ },
      )
    assert.equal((await pool.query('select 1')).rowCount, 1)
    await assert.rejects(
      acquire(() => pool as never),
      { code: 'ERR_LEASE_UNSAFE', message: /returned a Pool.*postgresTableStore/ },
    )
    await pool.end()
  })

  test('a postgres.js client is named, even if a function returns it', async () => {
    const sql = Object.assign(() => {}, { begin() {}, unsafe() {} }) as never
    for (const connect of [sql, () => sql])
      await assert.rejects(acquire(connect), /"postgres" package.*postgresTableStore/)
  })

  test('must be a function', () => {
    for (const wrong of [
      undefined,
      null,
      new pg.Pool(),
      fixture.server.client(),
      Object.assign(() => {}, { begin: 1, unsafe: 1 }),
    ])
      assert.throws(() => postgresStore(wrong as never), /^TypeError: postgresStore: connect must be a function/)
    assert.throws(() => postgresStore('postgres://h' as never), /^TypeError: postgresStore does not take a URL/)
  })
})

describe('a standby', () => {
  test('is refused until promoted, then waits out old leases and raises tokens despite a slow clock', async (t) => {
    const settings = { maxTtlMs: 3_000 }
    const primary = fixture.leases(t, { ttlMs: 3_000 }, settings)
    const standby = await postgresStandby(fixture.server, -5_000)
    t.after(() => standby.end())
    const behind =
      Date.now() - Number((await standby.sql('select floor(extract(epoch from clock_timestamp()) * 1000)'))[0])
    assert.ok(behind > 4_000, 'the standby clock is behind')
    const store = postgresStore(() => standby.client(), settings)
    t.after(() => store.close())
    const claim = {
      key: { namespace: 'default', name: 'k' },
      owner: 'x'.repeat(27),
      ttlMs: 3_000,
      lockDelayMs: 0,
      minHoldMs: 0,
    }
    const attempt = () => store.acquire({ ...claim, fenceFloor: 0n, queue: false, life: { pids: [] } }, call)
    const lease = await primary.acquire('k')
    let lostAt = Number.NaN
    lease.signal.addEventListener('abort', () => {
      lostAt = performance.now()
    })
    await assert.rejects(attempt(), /is a standby .*connect to the primary/)
    assert.ok(!lease.signal.aborted, 'the lease is still held')
    const [written] = await fixture.server.sql('select pg_current_wal_lsn()')
    await until('the token has been replicated', async () => {
      return (await standby.sql(`select pg_last_wal_replay_lsn() >= '${written}'`))[0] === 'true'
    })
    await fixture.server.kill()
    await standby.promote()
    let fence = 0n
    await until('it grants', async () => {
      const outcome = await attempt()
      if (outcome.kind === 'granted') fence = outcome.fence
      else assert.equal(outcome.kind, 'not-ready')
      return outcome.kind === 'granted'
    })
    assert.ok(performance.now() > lostAt, 'the previous lease ended first')
    assert.ok(fence > lease.fence, `${fence} after ${lease.fence}`)
    // Each promotion puts tokens another 19 hours ahead of the clock. A guard must still accept them.
    await lease.release()
    const pool = new pg.Pool({ connectionString: standby.url() })
    await postgresGuard(pool).advance({ key: 'k', fence })
    await pool.end()
  })
})
