/** `checkFence` and `rowGuard` with drivers and query builders. `matrix/orms` covers the other ORMs. */
import assert from 'node:assert/strict'
import { createRequire } from 'node:module'
import { after, before, describe, test } from 'node:test'
import knex from 'knex'
import { CompiledQuery, Kysely, MysqlDialect, PostgresDialect } from 'kysely'
import { createPool as callbackPool } from 'mysql2'
import pg from 'pg'
import { checkFence, fenceMigration, type Run, rowGuard, type SqlDialect } from '../../../src/fencing/index.js'
import { StaleFenceError } from '../../../src/index.js'
import { type MariadbServer, mariadbServer } from '../../support/servers/mariadb.js'
import { type PostgresServer, postgresServer } from '../../support/servers/postgres.js'

/** Drizzle is loaded untyped, because its declarations need `skipLibCheck`. */
const require = createRequire(import.meta.url)
interface Drizzle {
  execute(query: unknown): Promise<unknown>
  transaction(work: (tx: Drizzle) => Promise<void>): Promise<unknown>
}

const lease = (fence: bigint) => ({ key: 'job', fence })

interface Client {
  readonly dialect: SqlDialect
  /** Runs `work` in a transaction, and rolls back if it throws. */
  transaction(work: (run: Run) => Promise<void>): Promise<unknown>
  readonly run: Run
  end(): unknown
}

describe('checkFence and rowGuard', () => {
  let postgres: PostgresServer
  let mysql: MariadbServer
  before(async () => {
    const servers = await Promise.all([postgresServer(), mariadbServer()])
    ;[postgres, mysql] = servers
    const table =
      'CREATE TABLE invoices (id INTEGER PRIMARY KEY, total INTEGER, lock_version BIGINT NOT NULL DEFAULT 0)'
    for (const [dialect, server] of [
      ['postgres', postgres],
      ['mysql', mysql],
    ] as const)
      for (const statement of [
        ...fenceMigration({ dialect }).up,
        table,
        'INSERT INTO invoices (id, total) VALUES (1, 10)',
      ])
        await server.sql(statement)
  })
  after(() => Promise.all([postgres.end(), mysql.end()]))

  const clients: Record<string, () => Client> = {
    'knex on pg': () => fromKnex('postgres', { client: 'pg', connection: postgres.url() }),
    'knex on mysql2': () => fromKnex('mysql', { client: 'mysql2', connection: mysql.config }),
    'kysely on pg': () =>
      fromKysely('postgres', new PostgresDialect({ pool: new pg.Pool({ connectionString: postgres.url() }) })),
    'kysely on mysql2': () => fromKysely('mysql', new MysqlDialect({ pool: callbackPool(mysql.config) })),
    'drizzle on pg'() {
      const pool = new pg.Pool({ connectionString: postgres.url() })
      return fromDrizzle('postgres', require('drizzle-orm/node-postgres').drizzle(pool), pool)
    },
    'drizzle on mysql2'() {
      const pool = mysql.pool()
      return fromDrizzle('mysql', require('drizzle-orm/mysql2').drizzle(pool), pool)
    },
    pg() {
      const pool = new pg.Pool({ connectionString: postgres.url() })
      const run: Run = ({ sql, params }) => pool.query(sql, [...params])
      return { dialect: 'postgres', transaction: (work) => withTransaction(pool, work), run, end: () => pool.end() }
    },
    'mysql2 without FOUND_ROWS'() {
      const pool = mysql.pool({ flags: ['-FOUND_ROWS'] })
      const run: Run = ({ sql, params }) => pool.execute(sql, params as string[])
      const transaction: Client['transaction'] = async (work) => {
        const connection = await pool.getConnection()
        await connection.beginTransaction()
        await work(({ sql, params }) => connection.execute(sql, params as string[]))
          .then(
            () => connection.commit(),
            async (error) => {
              await connection.rollback()
              throw error
            },
          )
          .finally(() => connection.release())
      }
      return { dialect: 'mysql', transaction, run, end: () => pool.end() }
    },
  }

  for (const [name, open] of Object.entries(clients)) {
    test(name, async () => {
      const { dialect, transaction, run, end } = open()
      const resource = `invoices of ${name}`
      const check = (fence: bigint) => transaction((run) => checkFence(lease(fence), { dialect, run, resource }))
      await check(5n)
      await check(5n)
      await assert.rejects(check(4n), (error) => error instanceof StaleFenceError && error.current === 5n)
      const guard = rowGuard({ dialect, run, table: 'invoices' })
      const top = BigInt(Date.now()) * 1000n
      assert.equal(await guard.advance(lease(top), { id: 1 }), true)
      assert.equal(await guard.update(lease(top), { id: 1 }, { total: 11 }), true)
      assert.equal(await guard.update(lease(top), { id: 1 }, { total: 11 }), true, 'an identical update succeeds')
      await assert.rejects(guard.update(lease(top - 1n), { id: 1 }, { total: 12 }), {
        current: top,
        presented: top - 1n,
      })
      assert.equal(await guard.update(lease(top), { id: 2 }, { total: 1 }), false)
      await end()
    })
  }

  test('checkFence rejects a run function that is outside a transaction', async (t) => {
    for (const [name, open] of Object.entries(clients)) {
      const { dialect, transaction, run, end } = open()
      t.after(end)
      const check = (on: Run, given = lease(1n)) => checkFence(given, { dialect, run: on, resource: `outside ${name}` })
      const ended = { ...lease(1n), held: false }
      await assert.rejects(
        transaction((inside) => check(inside, ended)),
        /no stored token/,
        name,
      )
      await transaction((inside) => check(inside))
      await transaction((inside) => check(inside, ended))
      for (const given of [lease(1n), ended]) await assert.rejects(check(run, given), /ran outside a transaction/, name)
    }
  })

  test('checkFence accepts a transaction that changes the format of times during the check', async (t) => {
    const pool = new pg.Pool({ connectionString: postgres.url() })
    t.after(() => pool.end())
    for (const setting of ["TIME ZONE 'Asia/Kathmandu'", "DateStyle = 'German'", 'extra_float_digits = -15']) {
      const options = { dialect: 'postgres', resource: setting }
      await withTransaction(pool, (run) =>
        Promise.all([checkFence(lease(2n), { ...options, run }), run({ sql: `SET LOCAL ${setting}`, params: [] })]),
      )
      await assert.rejects(
        withTransaction(pool, (run) => checkFence(lease(1n), { ...options, run })),
        StaleFenceError,
      )
    }
  })

  test('a client may capitalize column names, and require a real template array', async (t) => {
    const pool = new pg.Pool({ connectionString: postgres.url() })
    t.after(() => pool.end())
    const check = (fence: bigint) =>
      withTransaction(pool, (inner) => {
        const run: Run = async (statement) => {
          assert.deepEqual((statement.strings as TemplateStringsArray).raw, statement.strings)
          const { rows } = (await inner(statement)) as pg.QueryResult
          return rows.map(({ scope, fence, began }) => ({ Scope: scope, Fence: fence, Began: began }))
        }
        return checkFence(lease(fence), { dialect: 'postgres', run, resource: 'capitals' })
      })
    await check(2n)
    await assert.rejects(check(1n), StaleFenceError)
  })

  test('rejects a stale update in a transaction that began before the newer holder wrote', async () => {
    const pool = mysql.pool()
    const guardOf = (on: { execute: typeof pool.execute }) =>
      rowGuard({ dialect: 'mysql', run: ({ sql, params }) => on.execute(sql, params), table: 'invoices' })
    await mysql.sql('INSERT INTO invoices (id, total) VALUES (7, 100)')
    const [late, later] = [lease(5n), lease(10n)]
    await guardOf(pool).advance(late, { id: 7 })
    const connection = await pool.getConnection()
    await connection.beginTransaction()
    await connection.query('SELECT total FROM invoices WHERE id = 7')
    await guardOf(pool).update(later, { id: 7 }, { total: 500 })
    await assert.rejects(guardOf(connection).update(late, { id: 7 }, { total: 101 }), StaleFenceError)
    await connection.rollback()
    connection.release()
    await pool.end()
  })

  test('matches composite keys with null values, and rejects undefined', async () => {
    await postgres.sql('CREATE TABLE parts (a INTEGER, b TEXT, n INTEGER, lock_version BIGINT NOT NULL DEFAULT 0)')
    await postgres.sql("INSERT INTO parts VALUES (1, NULL, 0), (1, 'x', 0)")
    const pool = new pg.Pool({ connectionString: postgres.url() })
    const guard = rowGuard({
      dialect: 'postgres',
      run: ({ sql, params }) => pool.query(sql, [...params]),
      table: 'parts',
    })
    await guard.update(lease(1n), { a: 1, b: null }, { n: 7 })
    assert.deepEqual(await postgres.sql("SELECT n || coalesce(b, '-') FROM parts ORDER BY b"), ['0x', '7-'])
    for (const [key, values] of [
      [{}, { n: 1 }],
      [{ a: undefined }, { n: 1 }],
      [{ a: 1 }, { n: undefined }],
      [null, {}],
    ])
      await assert.rejects(guard.update(lease(1n), key as never, values as never), TypeError)
    await pool.end()
  })
})

function fromKnex(dialect: SqlDialect, config: knex.Knex.Config): Client {
  const db = knex(config)
  // Knex uses ? placeholders for every dialect.
  const runOf =
    (on: knex.Knex): Run =>
    ({ strings, params }) =>
      on.raw(strings.join('?'), params as string[])
  return {
    dialect,
    transaction: (work) => db.transaction((trx) => work(runOf(trx))),
    run: runOf(db),
    end: () => db.destroy(),
  }
}

function fromKysely(dialect: SqlDialect, on: PostgresDialect | MysqlDialect): Client {
  const db = new Kysely<unknown>({ dialect: on })
  const runOf =
    (db: Pick<Kysely<unknown>, 'executeQuery'>): Run =>
    ({ sql, params }) =>
      db.executeQuery(CompiledQuery.raw(sql, [...params]))
  return {
    dialect,
    transaction: (work) => db.transaction().execute((trx) => work(runOf(trx))),
    run: runOf(db),
    end: () => db.destroy(),
  }
}

function fromDrizzle(dialect: SqlDialect, db: Drizzle, pool: { end(): Promise<void> }): Client {
  const sql: (strings: TemplateStringsArray, ...params: unknown[]) => unknown = require('drizzle-orm').sql
  const runOf =
    (on: Drizzle): Run =>
    ({ strings, params }) =>
      on.execute(sql(strings as TemplateStringsArray, ...params))
  return {
    dialect,
    transaction: (work) => db.transaction((tx) => work(runOf(tx))),
    run: runOf(db),
    end: () => pool.end(),
  }
}

async function withTransaction(pool: pg.Pool, work: (run: Run) => Promise<void>): Promise<void> {
  const client = await pool.connect()
  try {
    await client.query('BEGIN')
    await work(({ sql, params }) => client.query(sql, [...params]))
    await client.query('COMMIT')
  } catch (error) {
    await client.query('ROLLBACK')
    throw error
  } finally {
    client.release()
  }
}
