import assert from 'node:assert/strict'
import { after, describe, type TestContext, test } from 'node:test'
import { runTool, unprivileged } from '../../../lab/torture/servers/process.js'
import { postgresTableStore } from '../../../src/stores/postgres.js'
import { tcpProxy } from '../../../src/verification/faults/index.js'
import { assertIgnoresReplica } from '../../support/checks/split-reads.js'
import {
  assertBackendsBounded,
  assertNewSideWins,
  assertWritesWait,
  call,
  claimOf,
  hold,
  nextFence,
  SKIP_WAIT,
} from '../../support/checks/table-failover.js'
import { setStandbyNames, WAITING_COMMITS } from '../../support/postgres/synchronous.js'
import { openPool } from '../../support/postgres/table.js'
import { type PostgresServer, postgresServer, postgresStandby } from '../../support/servers/postgres.js'
import { until } from '../../support/waiting/until.js'

async function start(t: TestContext): Promise<PostgresServer> {
  const started = await postgresServer()
  t.after(() => started.end())
  await started.sql('create role app login; grant create on database postgres to app')
  return started
}

const APP = { user: 'app' }

test("a promoted standby's tokens are higher at once, even for a pool that has noticed nothing", async (t) => {
  const primary = await start(t)
  const former = postgresTableStore(openPool(primary, APP))
  await nextFence(former, 'k')
  const standby = await postgresStandby(primary, -3_600_000)
  t.after(() => standby.end())
  let pool = openPool(primary, APP)
  const redirected = postgresTableStore({ query: (text, values) => pool.query(text, values) }, SKIP_WAIT)
  await nextFence(redirected)

  // Dirty pages spread the first checkpoint over minutes.
  await primary.sql('create table filler as select generate_series(1, 100000)')
  await until('it is replayed', async () => (await standby.sql('select count(*) from filler')).length > 0)
  await standby.promote()
  pool = openPool(standby, APP)
  await assertNewSideWins(former, redirected)
  await assertNewSideWins(former, postgresTableStore(pool, SKIP_WAIT))
  assert.deepEqual((await standby.sql('select timeline_id from pg_control_checkpoint()')).map(Number), [1])
})

test('tokens follow the clock on the first timeline, and stay below 2^53 on any other', async (t) => {
  const primary = await start(t)
  const clock = BigInt(Date.now()) * 1_000n
  assert.ok((await nextFence(postgresTableStore(openPool(primary)))) < clock + 2n ** 32n)
  await primary.sql('checkpoint')
  await primary.stopNow()
  await runTool(
    ...unprivileged(primary.program('pg_resetwal'), ['-f', '-l', `7FFFFFFF${'9'.padStart(16, '0')}`, primary.data]),
  )
  await primary.start()
  const fence = await nextFence(postgresTableStore(openPool(primary), SKIP_WAIT))
  assert.ok(fence > clock + 2n ** 52n && fence <= Number.MAX_SAFE_INTEGER, `${fence}`)
})

describe('on one server', async () => {
  const server = await postgresServer()
  after(() => server.end())
  await server.sql('create role app login; grant create on database postgres to app')
  const standby = {
    setAbsent: (isAbsent: boolean) => setStandbyNames(server, isAbsent ? 'absent' : ''),
    countWaiting: async () => (await server.sql(WAITING_COMMITS)).length,
  }

  test('no decision rests on a read that a proxy sends to a stale standby', async (t) => {
    const stale = await postgresStandby(server)
    t.after(() => stale.end())
    const [writer, reader] = [server, stale].map((each) => openPool(each, APP))
    // Like Pgpool-II, the proxy sends queries of the catalogs to the primary, so the server checks pass.
    const isRead = (text: string) => !/\b(insert|update|delete|create|execute|pg_class)\b/.test(text)
    const lender = openPool(server, APP).on('connect', (client) => {
      const send = client.query.bind(client)
      client.query = (text, values) => (isRead(text) ? reader.query(text, values) : send(text, values))
    })
    await assertIgnoresReplica(t, {
      direct: postgresTableStore(writer),
      split: {
        pool: postgresTableStore(lender),
        prepared: postgresTableStore(lender, { prepare: true }),
        wrapper: postgresTableStore({ query: (text, values) => (isRead(text) ? reader : writer).query(text, values) }),
      },
      async freeze() {
        await server.sql('create table marker ()')
        await until('it is replayed', async () => (await stale.sql('select count(*) from marker')).length > 0)
        await stale.sql('select pg_wal_replay_pause()')
      },
    })
  })

  const FAILING = `set allow_system_table_mods = on; alter function pg_current_wal_lsn rename to hidden_lsn;
    create function pg_catalog.pg_current_wal_lsn() returns pg_lsn language plpgsql
    as $$ begin raise object_not_in_prerequisite_state; end $$`
  for (const [database, setup, failures] of [
    ['revoked', 'revoke execute on function pg_walfile_name from public', 0],
    ['aurora', `${FAILING}; create function aurora_version() returns text return '16'`, 0],
    ['failing', FAILING, 2],
  ] as const)
    test(`without the timeline, grants work and the probe says so: ${database}`, async () => {
      await server.sql(`create database ${database} owner app`)
      await server.sql(setup, { database })
      const pool = openPool(server, { ...APP, database })
      const errors: string[] = []
      const query = (text: string, values: string[]) =>
        pool.query(text, values).catch((error) => {
          // The first grant finds no tables.
          if (error.code !== '42P01') errors.push(error.message)
          throw error
        })
      const store = postgresTableStore({ query })
      const fence = await nextFence(store, 'k')
      assert.match(JSON.stringify((await store.probe(call)).findings), /cannot read the WAL timeline/)
      assert.ok((await nextFence(store, 'k')) > fence)
      assert.equal(errors.length, failures, `${errors}`)
    })

  test("writes wait for the standby although the role's synchronous_commit is off", async (t) => {
    await server.sql('alter role app set synchronous_commit = off')
    t.after(() => server.sql('alter role app reset all'))
    const pool = openPool(server, APP)
    await assertWritesWait(() => postgresTableStore(pool), standby)
  })

  test('and although the URL sets it to local, with a client that lends no connections', async () => {
    const connectionString = `postgres://app@127.0.0.1:${server.port}/postgres?options=-c%20synchronous_commit%3Dlocal`
    const pool = openPool(server, { connectionString })
    assert.deepEqual((await pool.query('show synchronous_commit')).rows, [{ synchronous_commit: 'local' }])
    await assertWritesWait(() => postgresTableStore({ query: (text, values) => pool.query(text, values) }), standby)
  })

  test('a grant or renewal fails if its wait is cancelled, even where warnings are off', async (t) => {
    const pool = openPool(server, { ...APP, options: '-c client_min_messages=error' })
    const store = postgresTableStore(pool)
    const held = await hold(store)
    t.after(() => standby.setAbsent(false))
    await standby.setAbsent(true)
    for (const send of [() => store.renew(held, call), () => store.acquire(claimOf(), call)]) {
      let result: unknown
      void send().then(
        ({ kind }) => (result = kind),
        ({ effect, message }) => (result = `${effect}: ${message}`),
      )
      await until('the request has ended', async () => {
        await server.sql(`select pg_cancel_backend(pid) from (${WAITING_COMMITS}) waiting`)
        return result !== undefined
      })
      assert.match(`${result}`, /^unknown: .*synchronous standby was cancelled/)
    }
  })

  test('while the standby is absent, a store 60 ms away leaves few backends, and then recovers', async (t) => {
    const proxy = await tcpProxy({ port: server.port })
    t.after(() => proxy.close())
    proxy.delay(30)
    await assertBackendsBounded(postgresTableStore(openPool(server, { ...APP, port: proxy.port })), standby)
  })
})
