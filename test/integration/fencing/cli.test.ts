/** `holdfast fence sql`, piped into each database's command-line client. */
import assert from 'node:assert/strict'
import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import { after, before, describe, test } from 'node:test'
import { fenceMigration, type SqlDialect } from '../../../src/fencing/index.js'
import { cliFixture, ONE_LINE, type Result } from '../../support/cli/fixture.js'
import { type MariadbServer, mysqlServer } from '../../support/servers/mariadb.js'
import { type PostgresServer, postgresServer } from '../../support/servers/postgres.js'

type Client = (sql: string) => Promise<Result>

const cli = cliFixture()
const CREATE = `DROP TABLE IF EXISTS invoices;
CREATE TABLE invoices (id INTEGER NOT NULL PRIMARY KEY, total INTEGER);
INSERT INTO invoices VALUES (1, 10);
`
const scripts = new Map<string, Result>()

async function script(dialect: SqlDialect, ...args: string[]): Promise<string> {
  const key = JSON.stringify([dialect, args])
  const result = scripts.get(key) ?? (await cli.run(['fence', 'sql', '--dialect', dialect, ...args]))
  scripts.set(key, result)
  assert.deepEqual([result.code, result.stderr], [0, ''])
  return result.stdout
}

const up = (dialect: SqlDialect) => script(dialect, '--table', 'invoices')
const down = (dialect: SqlDialect) => script(dialect, '--table', 'invoices', '--undo')
/** What release 99f2e19 printed for `--table invoices`. */
const released = (dialect: SqlDialect): string =>
  readFileSync(new URL(`../../../../test/integration/fencing/released/${dialect}.sql`, import.meta.url), 'utf8')
/** The statements in the script's leading comment. */
const grantsIn = (sql: string): string => (sql.match(/(?<=^-- +)GRANT .*/gm) ?? []).join('\n')

async function succeeds(client: Client, sql: string): Promise<void> {
  const { code, stdout, stderr } = await client(sql)
  assert.equal(code, 0, `${stdout}${stderr}`)
}

async function fails(client: Client, sql: string, message: RegExp): Promise<void> {
  assert.match((await client(sql)).stderr, message)
}

async function assertProtected(client: Client, table = 'invoices'): Promise<void> {
  await fails(client, `UPDATE ${table} SET lock_version = 9; UPDATE ${table} SET lock_version = 8;`, /holdfast: stale/)
  await fails(client, `INSERT INTO ${table} VALUES (2, 0, -1);`, /needs a fence/)
}

function commonTests(dialect: SqlDialect, admin: Client): void {
  test('the script protects a table, and --undo removes the column', async () => {
    await succeeds(admin, CREATE + (await up(dialect)))
    await assertProtected(admin)
    await succeeds(admin, await down(dialect))
    await fails(admin, 'SELECT lock_version FROM invoices;', /lock_version/)
    await succeeds(admin, `${await script(dialect)}SELECT fence FROM holdfast_fences;`)
    await succeeds(admin, await script(dialect, '--undo'))
  })

  test('a line break in a table name does not end the comment', async () => {
    const table = 'a\nb;\rc'
    const quoted = dialect === 'mysql' ? `\`${table}\`` : `"${table}"`
    await succeeds(admin, CREATE.replaceAll('invoices', quoted) + (await script(dialect, '--table', table)))
    await assertProtected(admin, quoted)
  })
}

for (const flavor of ['mysql8', 'mariadb'] as const) {
  describe(`fence sql on ${flavor}`, () => {
    let server: MariadbServer
    before(async () => {
      server = await mysqlServer(flavor, ['log-bin=binlog'])
      await server.sql(
        'CREATE USER ordinary, migration_user, no_alter',
        'GRANT ALL ON test.* TO ordinary',
        'GRANT SELECT, TRIGGER ON test.* TO no_alter',
      )
    })
    after(() => server.end())
    const client =
      (user: string, ...flags: string[]): Client =>
      (input) => {
        const args = ['--no-defaults', '-h127.0.0.1', `-P${server.port}`, `-u${user}`, ...flags, 'test']
        return cli.spawn(server.clientProgram, args, { input }).ended
      }
    const admin = client('root')
    commonTests('mysql', admin)

    for (const installed of [released, up]) {
      const version = installed === up ? 'current' : 'released'
      test(`error 1419 leaves the triggers of the ${version} script in place, even with --force`, async () => {
        await succeeds(admin, CREATE + (await installed('mysql')))
        for (const flags of [[], ['--force']]) {
          await fails(client('ordinary', ...flags), await up('mysql'), /ERROR 1419/)
          await assertProtected(admin)
        }
        await succeeds(admin, await up('mysql'))
        await assertProtected(admin)
      })
    }

    // MariaDB already refuses the released script's DROP TRIGGER.
    if (flavor === 'mysql8') {
      test('a table that the released script left without triggers is repaired', async () => {
        await succeeds(admin, CREATE + released('mysql'))
        await fails(client('ordinary'), released('mysql'), /ERROR 1419/)
        await succeeds(admin, 'UPDATE invoices SET lock_version = 9; UPDATE invoices SET lock_version = 8;')
        await succeeds(admin, await up('mysql'))
        await assertProtected(admin)
      })
    }

    if (flavor === 'mariadb') {
      test('a dump that is restored under another name keeps the triggers of --schema', async (t) => {
        await server.sql('CREATE DATABASE original', 'CREATE DATABASE copy')
        t.after(() => server.sql('DROP DATABASE IF EXISTS original', 'DROP DATABASE copy'))
        const install = await script('mysql', '--table', 'invoices', '--schema', 'original')
        await succeeds(admin, `USE original;\n${CREATE}${install}`)
        const args = ['--no-defaults', '-h127.0.0.1', `-P${server.port}`, '-uroot', 'original']
        const dump = await cli.spawn(`${server.clientProgram}-dump`, args).ended
        assert.equal(dump.code, 0, dump.stderr)
        await succeeds(admin, `DROP DATABASE original; USE copy;\n${dump.stdout}`)
        await assertProtected(admin, 'copy.invoices')
      })
    }

    test('--schema changes nothing unless it is the current database, but --undo works from any', async (t) => {
      await succeeds(admin, `${CREATE}CREATE DATABASE other; USE other;\n${CREATE}`)
      t.after(() => server.sql('DROP DATABASE other'))
      const args = ['--table', 'invoices', '--schema', 'other']
      const install = await script('mysql', ...args)
      await fails(admin, install, /ERROR .*not the current database; select it first/)
      for (const table of ['invoices', 'other.invoices'])
        await fails(admin, `SELECT lock_version FROM ${table};`, /Unknown column/)
      await succeeds(admin, `USE other;\n${install}`)
      await assertProtected(admin, 'other.invoices')
      await succeeds(admin, `${await script('mysql', ...args, '--undo')}INSERT INTO other.invoices VALUES (2, 0);`)
    })

    test('a first run that cannot create triggers adds no column', async () => {
      await fails(client('ordinary'), CREATE + (await up('mysql')), /ERROR 1419/)
      await fails(admin, 'SELECT lock_version FROM invoices;', /Unknown column/)
    })

    test('--undo without the ALTER privilege leaves the triggers in place', async () => {
      await succeeds(admin, CREATE + (await up('mysql')))
      await fails(client('no_alter'), await down('mysql'), /ALTER command denied/)
      await assertProtected(admin)
    })

    test('the triggers of a renamed table are neither removed nor mistaken for protection', async (t) => {
      await succeeds(admin, `${CREATE}${await up('mysql')}RENAME TABLE invoices TO archive;`)
      t.after(() => server.sql('DROP TABLE archive'))
      await fails(admin, CREATE + (await up('mysql')), /ERROR .*(different|renamed) table/)
      await assertProtected(admin, 'archive')
      const undo = await script('mysql', '--table', 'archive', '--undo')
      for (const flags of [[], ['--force']]) {
        await fails(client('root', ...flags), undo, /renamed table: first drop triggers holdfast_fence_\w{12}_\*/)
        await assertProtected(admin, 'archive')
      }
    })

    test('the printed GRANTs and the setting that the comment names are sufficient', async (t) => {
      assert.doesNotMatch(await up('mysql'), /SET GLOBAL|GRANT SUPER/, 'these affect the whole server')
      assert.match(await up('mysql'), /log_bin_trust_function_creators on/)
      await server.sql('SET GLOBAL log_bin_trust_function_creators = 1')
      t.after(() => server.sql('SET GLOBAL log_bin_trust_function_creators = 0'))
      await succeeds(admin, CREATE + grantsIn(await up('mysql')))
      await succeeds(client('migration_user'), await up('mysql'))
      await assertProtected(admin)
    })
  })
}

describe('fence sql on PostgreSQL', () => {
  let server: PostgresServer
  before(async () => {
    server = await postgresServer()
    await server.sql('CREATE ROLE migration_user LOGIN')
  })
  after(() => server.end())
  const client =
    (user: string, setting = 'ON_ERROR_STOP=1'): Client =>
    (input) =>
      cli.spawn(server.program('psql'), ['-q', '-v', setting, server.url(user)], { input }).ended
  const admin = client('postgres')
  const OWNED = `DROP SCHEMA public CASCADE; CREATE SCHEMA public;
    ${CREATE}ALTER TABLE invoices OWNER TO migration_user;`
  const REVOKE = 'REVOKE TRIGGER ON invoices FROM migration_user;'
  commonTests('postgres', admin)

  for (const installed of [released, up]) {
    const version = installed === up ? 'current' : 'released'
    test(`a failure leaves the trigger of the ${version} script in place, even if the client continues`, async () => {
      await succeeds(admin, `${OWNED}GRANT ALL ON SCHEMA public TO migration_user;`)
      // The owner can still drop the trigger, but can no longer create it.
      await succeeds(client('migration_user'), (await installed('postgres')) + REVOKE)
      const continuing = client('migration_user', 'ON_ERROR_ROLLBACK=on')
      const withoutTransaction = fenceMigration({ dialect: 'postgres', table: 'invoices' }).up.join(';\n')
      for (const sql of [await up('postgres'), withoutTransaction]) {
        await fails(continuing, sql, /permission denied for table/)
        await assertProtected(admin)
      }
      await succeeds(admin, 'CREATE VIEW versions AS SELECT lock_version FROM invoices;')
      await fails(continuing, await down('postgres'), /other objects depend/)
      await assertProtected(admin)
    })
  }

  test('the printed GRANTs are sufficient', async () => {
    await succeeds(admin, OWNED + REVOKE + grantsIn(await up('postgres')))
    await succeeds(client('migration_user'), await up('postgres'))
    await assertProtected(admin)
  })
})

describe('fence sql on SQLite', () => {
  // Without -bail, sqlite3 continues after an error.
  const client: Client = (input) => cli.spawn('sqlite3', [join(cli.directory, 'data.db')], { input }).ended
  commonTests('sqlite', client)

  test('a failure leaves the triggers in place', async () => {
    await succeeds(client, `${CREATE}${released('sqlite')}CREATE INDEX versions ON invoices (lock_version);`)
    const withoutTransaction = fenceMigration({ dialect: 'sqlite', table: 'invoices' }).up.join(';\n')
    for (const sql of [await up('sqlite'), withoutTransaction, await down('sqlite')]) {
      await fails(client, sql, /duplicate column|error in index/)
      await assertProtected(client)
    }
  })
})

test('--json prints the statements as an array', async () => {
  const statements = JSON.parse(await script('mysql', '--table', 'invoices', '--json'))
  assert.deepEqual(statements, fenceMigration({ dialect: 'mysql', table: 'invoices' }).up)
})

for (const args of [
  [],
  ['sql'],
  ['sq', '--dialect', 'mysql'],
  ['sql', '--dialect', 'oracle'],
  ['sql', '--dialect', 'mysql', '--column', 'a'],
  ['sql', '--dialect', 'sqlite', '--table', ''],
]) {
  test(`fence ${args.join(' ')} prints a one-line usage error`, async () => {
    const { code, stdout, stderr } = await cli.run(['fence', ...args])
    assert.deepEqual([code, stdout], [64, ''])
    assert.match(stderr, ONE_LINE)
  })
}
