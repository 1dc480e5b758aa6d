/** Runs the code and settings of `docs/guides/orms.md`. drizzle-kit is tested in `integration/all-stores/schema`. */
import assert from 'node:assert/strict'
import { mkdtempSync, rmSync, symlinkSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { after, before, describe, type TestContext, test } from 'node:test'
import { fenceMigration, isStaleFence } from '../../src/fencing/index.js'
import type { Request } from '../support/children/orm-application.js'
import { cliFixture } from '../support/cli/fixture.js'
import { installTools, writeFiles } from '../support/host/packaging.js'
import { toolchainBin } from '../support/host/toolchains.js'
import { ORMS } from '../support/orms/clients.js'
import { prismaProject } from '../support/orms/prisma-migrate.js'
import { JsonChild } from '../support/processes/json-child.js'
import { edited, example, section } from '../support/repository/manual.js'
import { mariadbServer } from '../support/servers/mariadb.js'
import { postgresServer } from '../support/servers/postgres.js'

const DIALECTS = ['postgres', 'mysql'] as const
type Dialect = (typeof DIALECTS)[number]

const cli = cliFixture()
const [current, previous] = [await installTools('orms'), await installTools('orms/previous')]
const [postgres, mariadb] = await Promise.all([postgresServer(), mariadbServer()])
after(() => Promise.all([postgres.end(), mariadb.end()]))

/** The statements that create every table of holdfast's. */
const TABLES: Record<string, string[]> = {}
for (const dialect of DIALECTS) {
  TABLES[dialect] = [...fenceMigration({ dialect }).up]
  for (const locks of ['table', 'session']) {
    const store = `${dialect}://localhost/shop?locks=${locks}`
    TABLES[dialect].push(...JSON.parse((await cli.run(['schema', '--store', store, '--no-grants', '--json'])).stdout))
  }
}

/** The table `invoices`, whose only row has the token 5. The entities also declare `note`, which it lacks. */
const invoices = (dialect: Dialect): string[] => [
  'CREATE TABLE invoices (id INTEGER PRIMARY KEY)',
  ...fenceMigration({ dialect, table: 'invoices' }).up,
  'INSERT INTO invoices VALUES (1, 5)',
]
const STALE_UPDATE = 'UPDATE invoices SET lock_version = 4'

let databases = 0
async function createDatabase(dialect: Dialect, statements = [...TABLES[dialect], ...invoices(dialect)]) {
  const database = `shop_${databases++}`
  const isPostgres = dialect === 'postgres'
  const sql = (...all: string[]): Promise<string[]> =>
    isPostgres ? postgres.sql(all.join(';\n'), { database }) : mariadb.sql(`USE ${database}`, ...all)
  await (isPostgres ? postgres : mariadb).sql(`CREATE DATABASE ${database}`)
  await sql(...statements)
  const inSchema = isPostgres ? "OR table_schema = 'holdfast'" : 'AND table_schema = schema()'
  const ours = `table_name LIKE 'holdfast%' ${inSchema}`
  return {
    url: isPostgres ? postgres.url('postgres', database) : `mysql://root@127.0.0.1:${mariadb.port}/${database}`,
    sql,
    ourTables: async () => (await sql(`SELECT table_name FROM information_schema.tables WHERE ${ours}`)).sort(),
  }
}

/** Runs a schema tool, which must add the application's own column and keep everything of holdfast's. */
async function assertHarmless(db: Awaited<ReturnType<typeof createDatabase>>, tool: () => Promise<void>) {
  const tables = await db.ourTables()
  assert.equal(tables.length, 5)
  await tool()
  assert.deepEqual(await db.ourTables(), tables)
  assert.deepEqual(await db.sql('SELECT lock_version FROM invoices WHERE note IS NULL'), ['5'])
  await assert.rejects(db.sql(STALE_UPDATE), isStaleFence)
}

function createProject(t: TestContext, modules: string): string {
  const directory = mkdtempSync(join(tmpdir(), 'holdfast-'))
  t.after(() => rmSync(directory, { recursive: true }))
  symlinkSync(modules, join(directory, 'node_modules'))
  return directory
}

const SCHEMA_TOOLS: Record<string, { actions: Request['action'][]; settings?: string }> = {
  'MikroORM 7': { actions: ['update', 'migrate'], settings: example('guides/orms', 'MikroORM', 'text') },
  'MikroORM 6': { actions: ['update', 'migrate'], settings: example('guides/orms', 'MikroORM', 'text', 1) },
  TypeORM: { actions: ['update', 'migrate'] },
  Sequelize: { actions: ['update'] },
}

for (const name of Object.keys(ORMS))
  describe(name, () => {
    let child: JsonChild<{ event: string; outcome?: string }>
    before(() => {
      const program = new URL('../support/children/orm-application.js', import.meta.url)
      child = new JsonChild(program, [name], { node: join(toolchainBin('node22'), 'node') })
    })
    after(() => child.kill())
    async function ask(request: Request): Promise<string> {
      child.process.stdin.write(`${JSON.stringify(request)}\n`)
      return (await child.waitFor('done', child.events.length)).outcome
    }
    const insert = (id: number) => `INSERT INTO invoices (id) VALUES (${id})`

    for (const dialect of DIALECTS)
      test(`${name} on ${dialect}: a stale token is refused, and its transaction is rolled back`, async () => {
        const { url, sql } = await createDatabase(dialect)
        const write = (id: number, fence: number) => ask({ action: 'write', url, fence, statements: [insert(id)] })
        const token = Number.MAX_SAFE_INTEGER - 1
        assert.equal(await write(2, token), 'ok')
        assert.equal(await write(3, token - 1), 'stale')
        assert.equal(await write(4, token), 'ok')
        assert.deepEqual(await sql('SELECT id FROM invoices ORDER BY id'), ['1', '2', '4'])
        assert.deepEqual(
          child.events.filter(({ event }) => event === 'warning'),
          [],
        )
      })

    for (const pause of ['commits', 'waits'] as const)
      test(`${name}: a holder that resumes after the idle timeout and ${pause} loses only its write`, async () => {
        const { url, sql } = await createDatabase('postgres')
        const [timeout] = example('guides/fencing', 'Your own transactions', 'ts').match(/SET LOCAL [^"]+/)
        const statements = [edited(timeout, /10s/, '2s'), insert(2)]
        const outcome = ask({ action: 'write', url, fence: 1, statements, pause })
        await child.waitFor('checked', child.events.length)
        await sql("SET lock_timeout = '60s'; LOCK holdfast_fences")
        child.resume()
        assert.match(await outcome, /^failed/)
        assert.equal(await ask({ action: 'write', url, fence: 2, statements: [insert(3)] }), 'ok')
        assert.deepEqual(await sql('SELECT id FROM invoices ORDER BY id'), ['1', '3'])
      })

    const { actions = [], settings } = SCHEMA_TOOLS[name] ?? {}
    for (const dialect of DIALECTS)
      for (const action of actions) {
        const row = new RegExp(`^\\| ${name.split(' ')[0]} \\| \`(.*)\``, 'm')
        const page = section('reference/fencing', 'Rows and triggers')
        const columns = `lockVersion: { ...${page.match(row)[1]}, ${page.match(/comment: '.*?'/)[0]} }`
        const apply = async (t: TestContext, request: Omit<Request, 'action'>) => {
          const directory = join(createProject(t, name === 'MikroORM 6' ? previous : current), 'migrations')
          assert.equal(await ask({ action, directory, ...request }), 'ok')
        }

        test(`${name} on ${dialect}: with the manual's settings, ${action} drops nothing`, async (t) => {
          const db = await createDatabase(dialect)
          await assertHarmless(db, () => apply(t, { url: db.url, settings, columns }))
          await db.sql(...fenceMigration({ dialect, table: 'invoices' }).up) // It fails without the column's comment.
        })

        test(`${name} on ${dialect}: ${action} drops an undeclared lock_version`, async (t) => {
          const { url, sql } = await createDatabase(dialect)
          await apply(t, { url, settings })
          await assert.rejects(sql("UPDATE invoices SET note = 'paid'"), /lock_version/)
        })

        if (settings)
          test(`${name} on ${dialect}: without the settings, ${action} drops every table`, async (t) => {
            const { url, sql, ourTables } = await createDatabase(dialect)
            await apply(t, { url, columns })
            assert.deepEqual(await ourTables(), [])
            const keptTrigger = await sql(STALE_UPDATE).then(() => false, isStaleFence)
            assert.equal(keptTrigger, name === 'MikroORM 6')
          })
      }
  })

describe('Prisma Migrate', () => {
  const settings = example('guides/orms', 'Prisma', 'text')
  const column = example('reference/fencing', 'Rows and triggers', 'text', 1)

  test('Prisma db push drops the fence table, unless it has the settings', async (t) => {
    const db = await createDatabase('postgres')
    const push = async (...declared: string[]) => {
      const prisma = prismaProject(createProject(t, previous), db.url, ...declared)
      assert.match(await prisma('db', 'push', '--accept-data-loss'), /now in sync/)
    }
    await assertHarmless(db, () => push(settings, column))
    await push()
    assert.deepEqual(await db.ourTables(), ['fences', 'lease_fences', 'lease_records', 'leases'])
    await assert.rejects(db.sql("UPDATE invoices SET note = 'paid'"), /lock_version/)
  })

  test('Prisma migrate dev reports drift, unless it has the settings', async (t) => {
    const { url, sql, ourTables } = await createDatabase('postgres', TABLES.postgres)
    const migrate = (declared: string) =>
      prismaProject(createProject(t, previous), url, declared)('migrate', 'dev', '--name', 'invoices')
    const tables = await ourTables()
    assert.match(await migrate(''), /Drift detected.*holdfast_fences.*reset/s)
    assert.match(await migrate(settings), /now in sync/)
    assert.deepEqual(await sql('SELECT count(note) FROM invoices'), ['0'])
    assert.deepEqual(await ourTables(), tables)
  })

  test('Prisma migrate dev drops a fence table from an earlier migration, unless it has the settings', async (t) => {
    for (const declared of ['', settings]) {
      const { url, ourTables } = await createDatabase('postgres', [])
      const directory = writeFiles(createProject(t, previous), {
        'migrations/0_fences/migration.sql': fenceMigration({ dialect: 'postgres' }).up.join(';\n'),
      })
      const migrate = () => prismaProject(directory, url, declared)('migrate', 'dev', '--name', 'invoices')
      // The WebAssembly engine fails after it has applied a pending migration, so the next one needs another command.
      assert.match(await migrate(), /0_fences/)
      assert.match(await migrate(), /(?:now|Already) in sync/)
      assert.deepEqual(await ourTables(), declared ? ['holdfast_fences'] : [])
    }
  })

  test("Prisma's settings for MySQL name every table", async () => {
    const listed = example('guides/orms', 'Prisma', 'text', 1).match(/holdfast_\w+/g)
    assert.deepEqual(listed, await (await createDatabase('mysql')).ourTables())
  })
})
