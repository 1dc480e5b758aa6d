/** The servers of both table stores, for tests that reach into the tables or between the steps of a request. */
import { after } from 'node:test'
import type { Key, Store } from '../../../src/store.js'
import { mysqlTableBackend } from '../../../src/stores/mysql/table/backend.js'
import { adaptClient as adaptMysql } from '../../../src/stores/mysql/table/client.js'
import { mysqlTableStore } from '../../../src/stores/mysql.js'
import { postgresTableBackend } from '../../../src/stores/postgres/table/backend.js'
import { adaptClient as adaptPostgres } from '../../../src/stores/postgres/table/client.js'
import { postgresTableStore } from '../../../src/stores/postgres.js'
import { keyHash } from '../../../src/stores/shared/key-hash.js'
import { dedicatedPools, type Message } from '../../../src/stores/sql-table/client.js'
import type { TableDialect } from '../../../src/stores/sql-table/dialect.js'
import { resolveTableOptions } from '../../../src/stores/sql-table/options.js'
import { PROMOTION_US } from '../../../src/stores/sql-table/promotions.js'
import { openPool } from '../postgres/table.js'
import { mariadbServer } from '../servers/mariadb.js'
import { promotedPostgres } from '../servers/postgres.js'
import { until } from '../waiting/until.js'

type Interruption = () => Promise<unknown>

/** One set of tables, which no other test uses. */
export interface Tables {
  readonly store: Store
  /** Another client. Unlike a store, it does nothing in the background. */
  readonly rival: TableDialect
  /** A third client, which `interruptNextWrite` applies to. */
  readonly slow: TableDialect
  /** Runs `change` after the next request of `slow` has looked at the table, and before it writes. */
  interruptNextWrite(change: Interruption): void
  /** Changes nothing but the time at which the key's lease ends. */
  setRemaining(key: Key, seconds: number): Promise<unknown>
  /** Makes the server look as if it had been promoted since the latest grant. */
  promote(): Promise<unknown>
  /** What the promotions so far add to the clock. */
  clockOffset(): bigint
  end(): Promise<unknown>
}

export type CreateTables = () => Promise<Tables>

/** These tests are about tokens, which they request straight after a promotion. */
const OPTIONS = { trustRestart: true }
const SETTINGS = resolveTableOptions('test', OPTIONS)
let tableSets = 0

async function startPostgres(): Promise<CreateTables> {
  // Only a server that has left its first timeline skips tokens.
  const server = await promotedPostgres()
  after(() => server.end())
  await server.sql(`create function stalled(value text) returns text language plpgsql
    as $$ begin perform pg_advisory_xact_lock_shared(1); return value; end $$`)
  const pool = openPool(server)
  const client = adaptPostgres(pool)
  const isStalled = async () => (await pool.query('select from pg_locks where not granted')).rows.length > 0

  /** A statement finds its rows by its first parameter, so it stops with a snapshot and without a row lock. */
  async function sendInterrupted([{ text, values }]: Message, change: Interruption) {
    const gate = await pool.connect()
    await gate.query('select pg_advisory_lock(1)')
    const patient = text.replace(/'lock_timeout', '\w+'/g, "'lock_timeout', '0'")
    const [reply] = await Promise.all([
      client.query([{ text: patient.replaceAll('$1::text', '(select stalled($&))'), values }]),
      until('the statement has stalled', isStalled)
        .then(change)
        .finally(() => gate.query('select pg_advisory_unlock(1)').finally(() => gate.release())),
    ])
    return reply
  }

  return async () => {
    const schema = `tables_${++tableSets}`
    const changes: Interruption[] = []
    const store = postgresTableStore(pool, { ...OPTIONS, schema })
    const dialectOn = (query: typeof client.query) => postgresTableBackend(client, schema, SETTINGS).dialect(query)
    const rival = dialectOn(client.query)
    const slow = dialectOn((message) => {
      const change = changes.shift()
      return change ? sendInterrupted(message, change) : client.query(message)
    })
    for (const dialect of [rival, slow]) await dialect.inspectServer()
    return {
      store,
      rival,
      slow,
      interruptNextWrite: (change) => changes.push(change),
      setRemaining: (key, seconds) =>
        pool.query(`update ${schema}.leases set expires_at = now() + '${seconds} s' where id = '\\x${keyHash(key)}'`),
      promote: () => pool.query(`delete from ${schema}.lease_fences where bucket < 0`),
      clockOffset: () => PROMOTION_US,
      end: () => store.close(),
    }
  }
}

async function startMysql(): Promise<(kind: 'shared' | 'dedicated') => Promise<Tables>> {
  const server = await mariadbServer(['performance-schema=OFF'])
  after(() => server.end())
  return async (kind) => {
    const database = `tables_${++tableSets}`
    await server.sql(`CREATE DATABASE ${database}`)
    const pool = server.pool({ database, connectionLimit: 4 })
    if (kind === 'dedicated') dedicatedPools.add(pool)
    const client = adaptMysql(pool)
    const changes: Interruption[] = []
    const store = mysqlTableStore(pool, OPTIONS)
    const dialectOn = (query: typeof client.query) => mysqlTableBackend(client, SETTINGS).dialect(query)
    const rival = dialectOn(client.query)
    const slow = dialectOn(async (message) => {
      if (/\*\/ (?:INSERT|UPDATE|DELETE) /.test(message[0].text)) await changes.shift()?.()
      return client.query(message)
    })
    for (const dialect of [rival, slow]) await dialect.inspectServer()
    let promotions = 0n
    return {
      store,
      rival,
      slow,
      interruptNextWrite: (change) => changes.push(change),
      setRemaining: (key, seconds) =>
        pool.query(`UPDATE holdfast_leases SET expires_at = (UNIX_TIMESTAMP() + ${seconds}) * 1000000
          WHERE id = x'${keyHash(key)}'`),
      promote() {
        promotions++
        return pool.query('SET GLOBAL server_id = @@global.server_id + 1')
      },
      clockOffset: () => promotions * PROMOTION_US,
      end: () => store.close().finally(() => pool.end()),
    }
  }
}

/** Starts both servers. On a pool of its own, the MySQL store computes a token instead of reading it back. */
export async function startTableServers(): Promise<Record<string, CreateTables>> {
  const [postgres, mysql] = await Promise.all([startPostgres(), startMysql()])
  return {
    PostgreSQL: postgres,
    "MySQL on the application's pool": () => mysql('shared'),
    'MySQL on a pool of its own': () => mysql('dedicated'),
  }
}
