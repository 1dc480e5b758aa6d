/** On each database: takeovers during the guards' statements, and the triggers that `fenceMigration` installs. */
import assert from 'node:assert/strict'
import { after, before, describe, test } from 'node:test'
import { fenceMigration, isStaleFence } from '../../../src/fencing/index.js'
import { type DatabaseServer, mysqlDatabase, postgresDatabase } from '../../support/fencing/databases.js'
import { Database } from '../../support/sqlite/better-sqlite3.js'
import { mysqlTriggers } from './mysql-triggers.js'
import { sqlTakeovers } from './sql-takeovers.js'

const UNUSUAL_NAMES = [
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
  describe(`guards and triggers on ${name}`, () => {
    let server: Server
    let sql: Server['sql']
    before(async () => {
      server = await open()
      sql = server.sql
    })
    after(() => server.end())

    if (name !== 'SQLite') sqlTakeovers(name === 'PostgreSQL' ? 'postgres' : 'mysql', () => server as DatabaseServer)

    const quoted = (table: string) =>
      server.dialect === 'mysql' ? `\`${table.replaceAll('`', '``')}\`` : `"${table.replaceAll('"', '""')}"`
    const migration = (table: string, column?: string) =>
      fenceMigration({ dialect: server.dialect, table, ...(column && { column }) })

    /** Creates a protected table with two rows, whose tokens are 33 and 34. */
    async function invoices(table = 'invoices'): Promise<string> {
      const target = quoted(table)
      await sql(
        `DROP TABLE IF EXISTS ${target}`,
        `CREATE TABLE ${target} (id INTEGER NOT NULL PRIMARY KEY, total INTEGER)`,
      )
      await sql(...migration(table).up)
      await sql(`INSERT INTO ${target} (id, total, lock_version) VALUES (1, 10, 33), (2, 20, 34)`)
      return target
    }
    async function rows(table = 'invoices'): Promise<string> {
      const row = server.dialect === 'mysql' ? "CONCAT(total, ' ', lock_version)" : "total || ' ' || lock_version"
      return (await sql(`SELECT ${row} FROM ${quoted(table)} ORDER BY id`)).join(', ')
    }
    const refused = (...statements: string[]) => assert.rejects(sql(...statements), isStaleFence)

    test('rejects an update with a lower token, and accepts equal and higher ones', async () => {
      await invoices()
      await refused('UPDATE invoices SET total = 11, lock_version = 32 WHERE id = 1')
      await sql('UPDATE invoices SET total = 12, lock_version = 33 WHERE id = 1')
      await sql('UPDATE invoices SET total = 13, lock_version = 35 WHERE id = 1')
      assert.equal(await rows(), '13 35, 20 34')
    })

    test('accepts an update that does not set the token column', async () => {
      await invoices()
      await sql('UPDATE invoices SET total = 11 WHERE id = 2')
      assert.equal(await rows(), '10 33, 11 34')
    })

    test('a multi-row update is applied completely or not at all', async () => {
      await invoices()
      await refused('UPDATE invoices SET total = 0, lock_version = 33')
      assert.equal(await rows(), '10 33, 20 34')
      await sql('UPDATE invoices SET total = 0, lock_version = 34')
      assert.equal(await rows(), '0 34, 0 34')
    })

    test('accepts INSERT ... SELECT, and rejects an upsert with a lower token', async () => {
      await invoices()
      await sql('INSERT INTO invoices (id, total, lock_version) SELECT id + 2, total, lock_version FROM invoices')
      const upsert = (fence: number) =>
        server.dialect === 'mysql'
          ? 'INSERT INTO invoices (id, total, lock_version) VALUES (1, 1, ' +
            `${fence}) ON DUPLICATE KEY UPDATE total = VALUES(total), lock_version = VALUES(lock_version)`
          : 'INSERT INTO invoices (id, total, lock_version) VALUES (1, 1, ' +
            `${fence}) ON CONFLICT (id) DO UPDATE SET total = excluded.total, lock_version = excluded.lock_version`
      await refused(upsert(32))
      assert.equal(await rows(), '10 33, 20 34, 10 33, 20 34')
      await sql(upsert(36))
      assert.equal(await rows(), '1 36, 20 34, 10 33, 20 34')
    })

    test('a rollback restores the previous token', async () => {
      await invoices()
      await sql('BEGIN', 'UPDATE invoices SET total = 0, lock_version = 40', 'ROLLBACK')
      await sql('UPDATE invoices SET lock_version = 33 WHERE id = 1')
    })

    test('rejects null, negative, oversized and non-numeric tokens', async () => {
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

    test('distinguishes adjacent tokens, and rejects those above 2^53', async () => {
      await invoices()
      await assert.rejects(sql('UPDATE invoices SET lock_version = 9007199254740993 WHERE id = 1'), /absurd|none/)
      const now = BigInt(Date.now()) * 1000n
      await sql(`UPDATE invoices SET lock_version = ${now} WHERE id = 1`)
      await refused(`UPDATE invoices SET lock_version = ${now - 1n} WHERE id = 1`)
    })

    test('the migration fails without changes if the table cannot be fully protected', async () => {
      const { up } = migration('loose')
      if (server.dialect === 'sqlite') {
        // Every SQLite table can be protected, including a STRICT one.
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
      // Partitioned tables are supported, unlike inheritance.
      if (server.dialect === 'mysql') return
      await sql(
        'CREATE TABLE parts (id INT) PARTITION BY RANGE (id)',
        'CREATE TABLE part PARTITION OF parts DEFAULT',
        ...migration('parts').up,
        'INSERT INTO parts (id, lock_version) VALUES (1, 5)',
      )
      await refused('UPDATE parts SET lock_version = 4')
    })

    test('applying the migration twice is harmless, and undoing it restores the schema', async () => {
      const schema = () =>
        server.dialect === 'sqlite'
          ? sql('SELECT sql FROM sqlite_master ORDER BY name')
          : server.dialect === 'mysql'
            ? sql(
                "SELECT column_name FROM information_schema.columns WHERE table_schema = 'test' UNION SELECT " +
                  "trigger_name FROM information_schema.triggers WHERE trigger_schema = 'test'",
              )
            : sql(
                "SELECT attname FROM pg_attribute JOIN pg_class ON oid = attrelid WHERE relname = 'bills' AND " +
                  'NOT attisdropped UNION SELECT tgname FROM pg_trigger JOIN pg_class c ON c.oid = tgrelid WHERE ' +
                  "relname = 'bills' UNION ALL SELECT proname FROM pg_proc WHERE proname LIKE 'holdfast%'",
              )
      await sql('CREATE TABLE bills (id INTEGER NOT NULL PRIMARY KEY, total INTEGER)')
      const untouched = (await schema()).sort()
      const { up, down } = migration('bills')
      await sql(...up)
      const migrated = (await schema()).sort()
      assert.notDeepEqual(migrated, untouched)
      // SQLite has no ADD COLUMN IF NOT EXISTS, so the second run fails.
      await sql(...up).catch((error) => assert.match(`${server.dialect} ${error}`, /sqlite .*duplicate column name/))
      assert.deepEqual((await schema()).sort(), migrated)
      await sql(...down)
      assert.deepEqual((await schema()).sort(), untouched)
      if (server.dialect !== 'sqlite') await sql(...down)
    })

    test('an existing column with the same name is neither adopted nor dropped', async () => {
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

    for (const column of ['lock_version', 'o\'dd "näme\\'])
      test(`undoing the column ${column} of a renamed table changes nothing, and names the remedy`, async () => {
        await sql('DROP TABLE IF EXISTS archive', 'DROP TABLE IF EXISTS notes', 'CREATE TABLE notes (id INTEGER)')
        await sql(...migration('notes', column).up, 'ALTER TABLE notes RENAME TO archive')
        // The triggers of this second column must not be named or dropped.
        await sql(...migration('archive', 'other').up, 'INSERT INTO archive VALUES (1, 5, 5)')
        const { down } = migration('archive', column)
        const error = await sql(...down).then(() => assert.fail('the migration was undone'), String)
        assert.match(error, /renamed/)
        await refused(`UPDATE archive SET ${quoted(column)} = 4`)

        const names = error.match(/holdfast_fence_\w+/g)
        const remedy = {
          postgres: () => [error.split('first run: ')[1], ...down],
          mysql: () => [`DROP TRIGGER ${names[0]}insert`, `DROP TRIGGER ${names[0]}update`, ...down],
          sqlite: () => [...names.map((each) => `DROP TRIGGER ${each}`), `ALTER TABLE archive DROP ${quoted(column)}`],
        }
        await sql(...remedy[server.dialect](), 'INSERT INTO archive VALUES (2, 5)')
        await refused('UPDATE archive SET other = 4')
        await sql(...migration('archive', 'other').down, 'INSERT INTO archive VALUES (3)')
      })

    if (name === 'MariaDB' || name === 'MySQL 8.4') mysqlTriggers(() => server, name === 'MariaDB')

    for (const table of UNUSUAL_NAMES) {
      test(`a table named ${table}`, async () => {
        const target = await invoices(table)
        await refused(`UPDATE ${target} SET lock_version = 1 WHERE id = 1`)
        await sql(...migration(table).down, `DROP TABLE ${target}`)
      })
    }

    test('the migration fails if the table does not exist', async () => {
      await assert.rejects(sql(...migration('nowhere').up), /nowhere/)
    })
  })
}

test('fenceMigration rejects invalid options', () => {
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
