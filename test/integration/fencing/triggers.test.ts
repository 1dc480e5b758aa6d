/** What `holdfast fence sql` prints, on each database: statements of any code are refused for a fence that is too low. */
import assert from 'node:assert/strict'
import { after, before, describe, test } from 'node:test'
import Database from 'better-sqlite3'
import { fenceMigration, isStaleFence } from '../../../src/fencing/index.js'
import { type DatabaseServer, mysqlDatabase, postgresDatabase } from '../../support/fencing/databases.js'

const HOSTILE = [
  'in"voices',
  'in`voices',
  "in'voices",
  'in voices; drop',
  'in$holdfast$voices',
  'in\\voices',
  'Rechnungen ä',
  'select',
]

type Server = Pick<DatabaseServer, 'dialect' | 'sql' | 'end'>

async function sqliteDatabase(): Promise<Server> {
  const database = new Database(':memory:')
  return {
    dialect: 'sqlite',
    async sql(...statements) {
      let rows: unknown[] = []
      for (const text of statements) {
        const statement = database.prepare(text)
        if (statement.reader) rows = statement.pluck().all()
        else statement.run()
      }
      return rows.map(String)
    },
    end: async () => void database.close(),
  }
}

for (const [name, open] of [
  ['PostgreSQL', postgresDatabase],
  ['MariaDB', mysqlDatabase],
  ['MySQL 8.4', () => mysqlDatabase('mysql8')],
  ['SQLite', sqliteDatabase],
] as const) {
  describe(`triggers on ${name}`, () => {
    let server: Server
    let sql: Server['sql']
    before(async () => {
      server = await open()
      sql = server.sql
    })
    after(() => server.end())

    const quoted = (table: string) =>
      server.dialect === 'mysql' ? `\`${table.replaceAll('`', '``')}\`` : `"${table.replaceAll('"', '""')}"`
    const migration = (table: string, column?: string) =>
      fenceMigration({ dialect: server.dialect, table, ...(column && { column }) })

    /** Two invoices, the second one with a later fence. */
    async function invoices(table = 'invoices'): Promise<string> {
      const whole = quoted(table)
      await sql(
        `DROP TABLE IF EXISTS ${whole}`,
        `CREATE TABLE ${whole} (id INTEGER NOT NULL PRIMARY KEY, total INTEGER)`,
      )
      await sql(...migration(table).up)
      await sql(`INSERT INTO ${whole} (id, total, lock_version) VALUES (1, 10, 33), (2, 20, 34)`)
      return whole
    }
    const rows = async (table = 'invoices') =>
      (
        await sql(
          `SELECT ${server.dialect === 'mysql' ? "CONCAT(total, ' ', lock_version)" : "total || ' ' || lock_version"} FROM ${quoted(table)} ORDER BY id`,
        )
      ).join(', ')
    const refused = (...statements: string[]) => assert.rejects(sql(...statements), isStaleFence)

    test('an update with a lower fence is refused, whoever sends it; an equal or higher one is not', async () => {
      await invoices()
      await refused('UPDATE invoices SET total = 11, lock_version = 32 WHERE id = 1')
      await sql('UPDATE invoices SET total = 12, lock_version = 33 WHERE id = 1')
      await sql('UPDATE invoices SET total = 13, lock_version = 35 WHERE id = 1')
      assert.equal(await rows(), '13 35, 20 34')
    })

    test('one that does not name the column is let through: not everybody who writes has a lease', async () => {
      await invoices()
      await sql('UPDATE invoices SET total = 11 WHERE id = 2')
      assert.equal(await rows(), '10 33, 11 34')
    })

    test('two rows with different fences in one statement: all of it, or nothing', async () => {
      await invoices()
      await refused('UPDATE invoices SET total = 0, lock_version = 33')
      assert.equal(await rows(), '10 33, 20 34')
      await sql('UPDATE invoices SET total = 0, lock_version = 34')
      assert.equal(await rows(), '0 34, 0 34')
    })

    test('INSERT … SELECT, and an upsert with a lower fence', async () => {
      await invoices()
      await sql('INSERT INTO invoices (id, total, lock_version) SELECT id + 2, total, lock_version FROM invoices')
      const upsert = (fence: number) =>
        server.dialect === 'mysql'
          ? `INSERT INTO invoices (id, total, lock_version) VALUES (1, 1, ${fence}) ON DUPLICATE KEY UPDATE total = VALUES(total), lock_version = VALUES(lock_version)`
          : `INSERT INTO invoices (id, total, lock_version) VALUES (1, 1, ${fence}) ON CONFLICT (id) DO UPDATE SET total = excluded.total, lock_version = excluded.lock_version`
      await refused(upsert(32))
      assert.equal(await rows(), '10 33, 20 34, 10 33, 20 34')
      await sql(upsert(36))
      assert.equal(await rows(), '1 36, 20 34, 10 33, 20 34')
    })

    test('a transaction that is rolled back leaves the fence as it was', async () => {
      await invoices()
      await sql('BEGIN', 'UPDATE invoices SET total = 0, lock_version = 40', 'ROLLBACK')
      await sql('UPDATE invoices SET lock_version = 33 WHERE id = 1')
    })

    test('no fence, a negative one and an absurd one are refused in words', async () => {
      await invoices()
      for (const wrong of ['NULL', '-1', '9223372036854775807', "'none'"]) {
        await assert.rejects(
          sql(`UPDATE invoices SET lock_version = ${wrong} WHERE id = 1`),
          /holdfast|null|integer|bigint/i,
        )
        await assert.rejects(
          sql(`INSERT INTO invoices (id, total, lock_version) VALUES (9, 1, ${wrong})`),
          /holdfast|null|integer|bigint/i,
        )
      }
      assert.equal(await rows(), '10 33, 20 34')
    })

    test('fences one apart are told apart; those beyond 2^53, which no clock has reached, are refused', async () => {
      await invoices()
      await assert.rejects(sql('UPDATE invoices SET lock_version = 9007199254740993 WHERE id = 1'), /absurd|none/)
      const now = BigInt(Date.now()) * 1000n
      await sql(`UPDATE invoices SET lock_version = ${now} WHERE id = 1`)
      await refused(`UPDATE invoices SET lock_version = ${now - 1n} WHERE id = 1`)
    })

    test('a table whose rows would get by is refused, and stays as it was', async () => {
      const { up } = migration('loose')
      if (server.dialect === 'sqlite') {
        // Nothing gets by there; types are checked where a table wants it.
        await sql('CREATE TABLE loose (id INTEGER) STRICT', ...up, 'DROP TABLE loose')
        return
      }
      const [tables, message] = {
        postgres: [['CREATE TABLE loose (id INT)', 'CREATE TABLE heir () INHERITS (loose)'], /inherit from loose/],
        mysql: [['CREATE TABLE loose (id INT) ENGINE = MyISAM'], /only for tables with transactions/],
      }[server.dialect] as [string[], RegExp]
      await sql(...tables)
      await assert.rejects(sql(...up), message)
      await sql('INSERT INTO loose VALUES (1)')
      // Partitions are no heirs.
      if (server.dialect === 'mysql') return
      await sql(
        'CREATE TABLE parts (id INT) PARTITION BY RANGE (id)',
        'CREATE TABLE part PARTITION OF parts DEFAULT',
        ...migration('parts').up,
        'INSERT INTO parts (id, lock_version) VALUES (1, 5)',
      )
      await refused('UPDATE parts SET lock_version = 4')
    })

    test('applied twice it does no harm; undone, the schema is what it was', async () => {
      const schema = () =>
        server.dialect === 'sqlite'
          ? sql('SELECT sql FROM sqlite_master ORDER BY name')
          : server.dialect === 'mysql'
            ? sql(
                "SELECT column_name FROM information_schema.columns WHERE table_schema = 'test' UNION SELECT trigger_name FROM information_schema.triggers WHERE trigger_schema = 'test'",
              )
            : sql(
                "SELECT attname FROM pg_attribute JOIN pg_class ON oid = attrelid WHERE relname = 'bills' AND NOT attisdropped UNION SELECT tgname FROM pg_trigger JOIN pg_class c ON c.oid = tgrelid WHERE relname = 'bills' UNION ALL SELECT proname FROM pg_proc WHERE proname LIKE 'holdfast%'",
              )
      await sql('CREATE TABLE bills (id INTEGER NOT NULL PRIMARY KEY, total INTEGER)')
      const untouched = (await schema()).sort()
      const { up, down } = migration('bills')
      await sql(...up)
      const migrated = (await schema()).sort()
      assert.notDeepEqual(migrated, untouched)
      // SQLite has no way to ask first, and refuses the whole.
      await sql(...up).catch((error) => assert.match(`${server.dialect} ${error}`, /sqlite .*duplicate column name/))
      assert.deepEqual((await schema()).sort(), migrated)
      await sql(...down)
      assert.deepEqual((await schema()).sort(), untouched)
      if (server.dialect !== 'sqlite') await sql(...down)
    })

    test('a column of that name that was there before is left alone, and dropped by nobody', async () => {
      await sql(
        'DROP TABLE IF EXISTS invoices',
        'CREATE TABLE invoices (id INTEGER NOT NULL PRIMARY KEY, lock_version INTEGER)',
      )
      const { up, down } = migration('invoices')
      await assert.rejects(sql(...up), /already exists|duplicate column/i)
      if (server.dialect === 'sqlite') await assert.rejects(sql(...down), /no such trigger/)
      else await sql(...down)
      await sql('SELECT lock_version FROM invoices')
    })

    for (const table of HOSTILE) {
      test(`a table named ${table}`, async () => {
        const whole = await invoices(table)
        await refused(`UPDATE ${whole} SET lock_version = 1 WHERE id = 1`)
        await sql(...migration(table).down, `DROP TABLE ${whole}`)
      })
    }

    test('a table that is not there is told', async () => {
      await assert.rejects(sql(...migration('nowhere').up), /nowhere/)
    })
  })
}

test('wrong options are refused', () => {
  const make = fenceMigration as (options: unknown) => unknown
  for (const wrong of [
    {},
    { dialect: 'oracle' },
    { dialect: 'sqlite', table: '' },
    { dialect: 'sqlite', table: 'a', schema: 'b' },
    { dialect: 'postgres', table: 'public.invoices' },
    { dialect: 'mysql', column: 'a' },
    { dialect: 'mysql', tabel: 'a' },
  ])
    assert.throws(
      () => make(wrong),
      (error) => error instanceof TypeError || error instanceof RangeError,
    )
})
