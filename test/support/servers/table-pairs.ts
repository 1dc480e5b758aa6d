/** A primary and a replica for each table store, with clients of both. */
import type { TestContext } from 'node:test'
import { createLeases, type Store } from '../../../src/index.js'
import { mysqlTableStore } from '../../../src/stores/mysql.js'
import { postgresTableStore } from '../../../src/stores/postgres.js'
import { dedicatedPools } from '../../../src/stores/sql-table/client.js'
import { SKIP_WAIT } from '../checks/table-failover.js'
import { rowsOnly } from '../mysql/table-fixture.js'
import { openPool } from '../postgres/table.js'
import { until } from '../waiting/until.js'
import { mariadbServer } from './mariadb.js'
import { pgbouncer } from './pgbouncer.js'
import { type PostgresLaunchOptions, postgresServer, postgresStandby } from './postgres.js'

const QUIET = { onWarning() {} }

export interface Pair {
  readonly primary: Store
  /** Clients of the replica, whose role may only read and write rows. They connect before the promotion. */
  readonly clients: Readonly<Record<string, Store>>
  readonly trusting: Store
  /** Lets the replica catch up, and stops replication. */
  cutOff(): Promise<unknown>
  /** Kills the primary, and promotes the replica. */
  failOver(): Promise<unknown>
}

export async function postgresPair(t: TestContext, options: PostgresLaunchOptions = {}) {
  const server = await postgresServer([], options)
  t.after(() => server.end())
  await server.sql('create database shop')
  const primary = postgresTableStore(openPool(server, { database: 'shop' }))
  await createLeases(primary, QUIET).once('setup', { slot: 'today' }, () => {})
  await server.sql(
    `create role app login; grant usage on schema holdfast to app;
    grant select, insert, update, delete on all tables in schema holdfast to app`,
    { database: 'shop' },
  )
  const standby = await postgresStandby(server)
  const bouncer = await pgbouncer(standby, 'transaction')
  t.after(() => bouncer.end().finally(() => standby.end()))
  const pools = [{}, {}, { port: bouncer.port }].map((config) =>
    openPool(standby, { user: 'app', database: 'shop', idleTimeoutMillis: 0, ...config }),
  )
  for (const pool of pools) await pool.query('select 1')
  return {
    server,
    standby,
    primary,
    clients: {
      'a pool': postgresTableStore(pools[0]),
      'an ORM': postgresTableStore({ query: (text, values) => pools[1].query(text, values) }),
      PgBouncer: postgresTableStore(pools[2]),
    },
    trusting: postgresTableStore(pools[0], SKIP_WAIT),
    async cutOff() {
      await server.sql('create table marker ()')
      await until('it is replayed', async () => (await standby.sql('select count(*) from marker')).length > 0)
      await standby.sql("alter system set primary_conninfo = ''")
      await standby.sql('select pg_reload_conf()')
      await until('it has left', async () => (await server.sql('select 1 from pg_stat_replication')).length === 0)
    },
    failOver: () => server.stopNow().then(() => standby.promote()),
  }
}

export async function mysqlPair(t: TestContext) {
  const settingsOf = (id: number) => [`server-id=${id}`, 'log-bin=binlog', 'sync-binlog=1', 'performance-schema=OFF']
  const [server, replica] = await Promise.all([1, 2].map((id) => mariadbServer(settingsOf(id))))
  await replica.sql('CREATE USER plain', 'GRANT SELECT, INSERT, UPDATE, DELETE ON *.* TO plain')
  await server.sql('RESET MASTER')
  const source = `MASTER_HOST = '127.0.0.1', MASTER_PORT = ${server.port}, MASTER_USER = 'root'`
  await replica.sql(`CHANGE MASTER TO ${source}`, 'START REPLICA')
  const pools = [server.pool(), ...[1, 2, 3].map(() => replica.pool({ user: 'plain' }))]
  t.after(async () => {
    await Promise.allSettled(pools.map((pool) => pool.end()))
    await Promise.all([server.end(), replica.end()])
  })
  for (const pool of pools) await pool.query('SELECT 1')
  dedicatedPools.add(pools[3])
  const primary = mysqlTableStore(pools[0])
  await createLeases(primary, QUIET).once('setup', { slot: 'today' }, () => {})
  return {
    replica,
    primary,
    clients: {
      'a pool': mysqlTableStore(pools[1]),
      'an ORM': mysqlTableStore(rowsOnly(pools[2])),
      'a pool of its own': mysqlTableStore(pools[3]),
    },
    trusting: mysqlTableStore(pools[1], SKIP_WAIT),
    async cutOff() {
      await server.sql('CREATE DATABASE marker')
      await until('it is replayed', async () => (await replica.sql('SHOW DATABASES')).includes('marker'))
      await replica.sql('STOP REPLICA')
    },
    failOver: () => server.kill().then(() => replica.sql('RESET REPLICA ALL')),
  }
}
