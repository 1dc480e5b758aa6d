/** Runs the code and settings of `docs/guides/orms.md`. `integration/all-stores/schema` has `drizzle-kit push`. */
import assert from 'node:assert/strict'
import { mkdtempSync, readFileSync, rmSync, symlinkSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { after, before, describe, type TestContext, test } from 'node:test'
import { fenceMigration, isStaleFence } from '../../src/fencing/index.js'
import type { Request } from '../support/children/orm-application.js'
import type { InvoiceRequest } from '../support/children/orm-requests.js'
import { cliFixture, MAIN } from '../support/cli/fixture.js'
import { consumerTool, installTools, writeFiles } from '../support/host/packaging.js'
import { ORMS } from '../support/orms/clients.js'
import { checkedWrite, guardedWrite, IDLE_TIMEOUT, joinedWrite } from '../support/orms/manual.js'
import { prismaProject } from '../support/orms/prisma-migrate.js'
import { JsonChild } from '../support/processes/json-child.js'
import { edited, example, section } from '../support/repository/manual.js'
import { codeBlocks } from '../support/repository/markdown.js'
import { mariadbServer } from '../support/servers/mariadb.js'
import { postgresServer } from '../support/servers/postgres.js'
import { until } from '../support/waiting/until.js'

const DIALECTS = ['postgres', 'mysql'] as const
type Dialect = (typeof DIALECTS)[number]

const cli = cliFixture()
const modules = await installTools('orms')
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

function settingsOf(orm: string, index = 0): string {
  const parts = section('guides/orms', 'Schema tools').split(/^### /m)
  return codeBlocks(
    '',
    parts.find((text) => text.startsWith(`${orm}\n`)),
  )[index].code
}

const SCHEMA_TOOLS: Record<string, { actions: Request['action'][]; settings?: string }> = {
  MikroORM: { actions: ['update', 'migrate'], settings: settingsOf('MikroORM') },
  TypeORM: { actions: ['update', 'migrate'] },
  Sequelize: { actions: ['update'] },
}

const dialectsOf = (name: string): readonly Dialect[] => (/postgres\.js|Prisma 8/.test(name) ? ['postgres'] : DIALECTS)

const TIMEOUT = edited(IDLE_TIMEOUT, /10s/, '2s')

const TRIGGERS = section('reference/fencing', 'Rows and triggers')
/** The reference's declaration of the token's column, for an ORM that takes it as options. */
function declaredColumn(name: string): string {
  const options = TRIGGERS.match(new RegExp(`^\\| ${name.split(' ')[0]} \\| \`({.*)\``, 'm'))?.[1]
  return `lockVersion: { ...${options}, ${TRIGGERS.match(/comment: '.*?'/)[0]} }`
}

for (const name of Object.keys(ORMS))
  describe(name, () => {
    let child: JsonChild<{ event: string; outcome?: string }>
    before(() => {
      const program = new URL('../support/children/orm-application.js', import.meta.url)
      child = new JsonChild(program, [name])
    })
    after(() => child.kill())
    async function ask(request: Request): Promise<string> {
      child.process.stdin.write(`${JSON.stringify(request)}\n`)
      return (await child.waitFor('done', child.events.length)).outcome
    }
    const insert = (id: number) => `INSERT INTO invoices (id) VALUES (${id})`

    for (const dialect of dialectsOf(name))
      test(`${name} on ${dialect}: a stale token is refused, and its transaction is rolled back`, async () => {
        const { url, sql } = await createDatabase(dialect)
        const write = (id: number, fence: number) => ask({ action: 'write', url, fence, statements: [insert(id)] })
        const token = Number.MAX_SAFE_INTEGER - 1
        const writeEnded = (fence: number) => ask({ action: 'write', url, fence, hasEnded: true, statements: [] })
        assert.match(await writeEnded(token), /has no stored token/)
        assert.equal(await write(2, token), 'ok')
        assert.deepEqual([await writeEnded(token), await writeEnded(token - 1)], ['ok', 'stale'])
        assert.equal(await write(3, token - 1), 'stale')
        assert.equal(await write(4, token), 'ok')
        assert.deepEqual(await sql('SELECT id FROM invoices ORDER BY id'), ['1', '2', '4'])
        assert.deepEqual(
          child.events.filter(({ event }) => event === 'warning'),
          [],
        )
      })

    for (const dialect of dialectsOf(name))
      test(`${name} on ${dialect}: rowGuard reads the row count, or says that the row may have changed`, async () => {
        const { url, sql } = await createDatabase(dialect, [
          'CREATE TABLE invoices (id INTEGER PRIMARY KEY, total INTEGER, lock_version BIGINT NOT NULL DEFAULT 0)',
          'INSERT INTO invoices (id) VALUES (1)',
        ])
        const update = (fence: number) => ask({ action: 'write', url, fence, total: fence })
        // These calls of the reference return only rows.
        if (/Prisma|MikroORM/.test(name)) return assert.match(await update(7), /^ok|row may have changed/)
        assert.deepEqual([await update(7), await update(7), await update(6)], ['ok', 'ok', 'stale'])
        assert.deepEqual(await sql('SELECT total FROM invoices'), ['7'])
      })

    for (const pause of ['commits', 'waits'] as const)
      test(`${name}: a holder that resumes after the idle timeout and ${pause} loses only its write`, async () => {
        const { url, sql } = await createDatabase('postgres')
        const statements = [TIMEOUT, insert(2)]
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
        const columns = declaredColumn(name)
        const apply = async (t: TestContext, request: Omit<Request, 'action'>) => {
          const directory = join(createProject(t, modules), 'migrations')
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
            assert.equal(keptTrigger, false)
          })
      }
  })

type Application = JsonChild<{ event: string; outcome?: string }>

async function untilStopped(child: Application): Promise<void> {
  const { event, outcome } = await child.waitFor(() => true)
  assert.equal(event, 'stopping', outcome)
  await until('the holder has stopped', async () =>
    /\) T /.test(readFileSync(`/proc/${child.process.pid}/stat`, 'utf8')),
  )
}
const outcomeOf = async (child: Application): Promise<string> => (await child.waitFor('done')).outcome

const BLOCKED_STATEMENTS: Record<Dialect, string> = {
  postgres: 'SELECT 1 FROM pg_locks WHERE NOT granted',
  mysql: `SELECT 1 FROM information_schema.global_status
    WHERE variable_name = 'INNODB_ROW_LOCK_CURRENT_WAITS' AND variable_value > 0`,
}

for (const name of Object.keys(ORMS))
  for (const dialect of dialectsOf(name))
    describe(`${name} on ${dialect}, through its own API`, () => {
      const [orm] = name.split(' ')
      const [code, joined, checked] = [guardedWrite, joinedWrite, checkedWrite].map((write) => write(name, dialect))

      async function openShop(t: TestContext, statements?: string[]) {
        const { url, sql } = await createDatabase(dialect, statements)
        await sql('ALTER TABLE invoices ADD total INTEGER NOT NULL DEFAULT 0, ADD note TEXT')
        const columns = `total: { type: 'integer' }, ${declaredColumn(name)}`
        function start(request: Partial<InvoiceRequest>): Application {
          const program = new URL('../support/children/orm-requests.js', import.meta.url)
          const child: Application = new JsonChild(program, [name])
          t.after(() => child.kill())
          child.process.stdin.write(`${JSON.stringify({ url, code, columns, ...request })}\n`)
          return child
        }
        return { sql, start, total: async () => Number(await sql('SELECT total FROM invoices')) }
      }

      async function addTenTimes(t: TestContext, request: Partial<InvoiceRequest>): Promise<number> {
        const { start, total } = await openShop(t)
        assert.equal(await outcomeOf(start({ action: 'addTenTimes', ...request })), 'ok')
        return total()
      }

      for (const readsFirst of [false, true])
        test(`ten concurrent increments give ten${readsFirst ? ', after a read before the lock' : ''}`, async (t) => {
          assert.equal(await addTenTimes(t, { readsFirst }), 10)
        })

      test('the guard creates its table, and once() adds only once for each name', async (t) => {
        const { start, total } = await openShop(t, invoices(dialect))
        for (const [fence, id] of ['a', 'a', 'b'].entries()) {
          const once = edited(code, /write\(lease/, `once(lease, '${id}'`)
          assert.equal(await outcomeOf(start({ action: 'add', fence: String(fence + 1), code: once })), 'ok')
        }
        assert.equal(await total(), 2)
      })

      test('with join(), ten concurrent increments give ten, after a read before the lock', async (t) => {
        assert.equal(await addTenTimes(t, { readsFirst: true, code: joined }), 10)
      })

      if (orm === 'MikroORM') {
        const withoutFork = (): string => edited(checked, /\.fork\(\)/, '')

        test('with checkFence() on a fork, ten increments give ten after a read before the lock', async (t) => {
          assert.equal(await addTenTimes(t, { readsFirst: true, code: checked }), 10)
        })

        test('control: without fork(), nine of ten increments are lost', async (t) => {
          assert.equal(await addTenTimes(t, { readsFirst: true, code: withoutFork() }), 1)
        })

        test("the request's unsaved change survives, whereas clear: true discards it", async (t) => {
          const clearing = edited(withoutFork(), /\}\)$/, '}, { clear: true })')
          for (const recipe of [code, checked, clearing]) {
            const { start, sql, total } = await openShop(t)
            assert.equal(await outcomeOf(start({ action: 'addWithUnsavedNote', code: recipe })), 'ok')
            assert.equal(await total(), 1)
            assert.deepEqual(await sql('SELECT count(note) FROM invoices'), [recipe === clearing ? '0' : '1'])
          }
        })
      }

      /** Stops a holder that is about to add 1, and resumes it when its successor has added 100 or is waiting to. */
      async function overtake(t: TestContext, request: Partial<InvoiceRequest>, hasTimeout: boolean) {
        const { start, sql, total } = await openShop(t)
        const holder = start({ action: 'add', fence: '1', ...request })
        await untilStopped(holder)
        const successor = start({ action: 'add', fence: '2', amount: 100 })
        if (hasTimeout) await outcomeOf(successor)
        else await until('the successor waits', async () => (await sql(BLOCKED_STATEMENTS[dialect])).length > 0)
        holder.resume()
        assert.equal(await outcomeOf(successor), 'ok')
        await holder.waitFor('worked')
        return [(await outcomeOf(holder)).split(':')[0], await total()]
      }

      for (const pause of name.includes('postgres.js') ? (['busy', 'quiet'] as const) : (['busy'] as const)) {
        test(`a guard's paused holder with a ${pause} pool neither blocks nor overwrites its successor`, async (t) => {
          const impatient = edited(code, /(?<=Guard\(.*)\)$/m, ', { idleMs: 2_000 })')
          assert.deepEqual(await overtake(t, { pause, code: impatient }, true), ['failed', 100])
        })

        test(`after join(), a paused holder with a ${pause} pool does not overwrite its successor`, async (t) => {
          const impatient = edited(joined, /(?<=Guard\(.*)\)$/m, ', { idleMs: 2_000 })')
          const hasTimeout = dialect === 'postgres'
          const outcome = await overtake(t, { pause, code: impatient }, hasTimeout)
          assert.deepEqual(outcome, hasTimeout ? ['failed', 100] : ['ok', 101])
        })

        test(`after checkFence(), a paused holder with a ${pause} pool does not overwrite its successor`, async (t) => {
          const timeout = dialect === 'postgres' ? TIMEOUT : undefined
          const outcome = await overtake(t, { pause, code: checked, timeout }, !!timeout)
          assert.deepEqual(outcome, timeout ? ['failed', 100] : ['ok', 101])
        })
      }

      // These two send only raw statements here.
      if (name === 'Prisma 8' || name === 'postgres.js') return
      test("a trigger refuses a stale write by the reference's safe call, and accepts the unsafe ones", async (t) => {
        const row = TRIGGERS.match(new RegExp(`^\\|[\\w, ]*${orm}[\\w, ]*\\|(.*)\\|(.*)\\|$`, 'm'))
        assert.ok(row, `the reference names no safe call for ${orm}`)
        const [safe, unsafe] = row.slice(1).map((cell): string[] => cell.match(/[\w.]+\(\)/g) ?? [])
        assert.notDeepEqual(safe, [])
        const fence = 1_800_000_000_000_000n
        for (const call of [...safe, ...unsafe]) {
          const { start, sql, total } = await openShop(t)
          const holder = start({ action: 'addUnderTrigger', fence: String(fence), calls: [safe[0], call] })
          await untilStopped(holder)
          await sql(`UPDATE invoices SET total = 100, lock_version = lock_version + 1 WHERE lock_version = ${fence}`)
          assert.equal(await total(), 100)
          holder.resume()
          const expected = safe.includes(call) ? ['stale', 100] : ['ok', 1]
          assert.deepEqual([call, await outcomeOf(holder), await total()], [call, ...expected])
        }
      })
    })

for (const dialect of DIALECTS)
  test(`drizzle-kit on ${dialect}: the reference's order installs the triggers, and the others fail`, async (t) => {
    const { url, sql } = await createDatabase(dialect, ['SELECT 1'])
    const [core, kitDialect] = dialect === 'postgres' ? ['pg', 'postgresql'] : ['mysql', 'mysql']
    const cwd = writeFiles(createProject(t, consumerTool('.')), {
      'drizzle.config.ts': `export default { dialect: '${kitDialect}', schema: 'schema.ts',
        dbCredentials: { url: '${url}' } }`,
    })
    async function shell(command: string): Promise<string> {
      const script = `holdfast() { node "$MAIN" "$@"; }\n${command}`
      const { code, stdout, stderr } = await cli.spawn('sh', ['-c', script], { cwd, env: { MAIN } }).ended
      assert.equal(code, 0, stdout + stderr)
      return stdout
    }
    const kit = (args: string) => shell(`node node_modules/drizzle-kit/bin.cjs ${args}`)
    function generate(column: string): Promise<string> {
      writeFiles(cwd, {
        'schema.ts': `import { sql } from 'drizzle-orm'
          import { bigint, text, ${core}Table } from 'drizzle-orm/${core}-core'
          export const invoices = ${core}Table('invoices', { note: text(), ${column} })`,
      })
      return kit('generate --name step')
    }
    const column = example('reference/fencing', 'Rows and triggers', 'text')
    await generate('')
    await generate(column)
    const generated = readFileSync(join(cwd, 'drizzle/0001_step.sql'), 'utf8')
    const ours = await shell(edited(example('reference/fencing', 'Rows and triggers', 'sh', 1), /postgres/, dialect))
    writeFiles(cwd, { 'drizzle/0001_step.sql': generated.replace(/ALTER TABLE .*lock_version.*?;/, () => ours) })
    await kit('migrate')
    await sql("INSERT INTO invoices VALUES ('', 5)")
    await assert.rejects(sql(STALE_UPDATE), isStaleFence)
    assert.match(await generate(column), /No schema changes/)

    const { up, down } = fenceMigration({ dialect, table: 'invoices' })
    await assert.rejects(sql(generated), /already exists|Duplicate column/)
    await sql(...down, generated)
    await assert.rejects(sql(...up), /already exists|Duplicate column/)
  })

describe('Prisma Migrate', () => {
  const settings = settingsOf('Prisma')
  const column = example('reference/fencing', 'Rows and triggers', 'text', 1)

  test('Prisma db push drops the fence table, unless it has the settings', async (t) => {
    const db = await createDatabase('postgres')
    const push = async (...declared: string[]) => {
      const prisma = prismaProject(createProject(t, modules), db.url, ...declared)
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
      prismaProject(createProject(t, modules), url, declared)('migrate', 'dev', '--name', 'invoices')
    const tables = await ourTables()
    assert.match(await migrate(''), /Drift detected.*holdfast_fences.*reset/s)
    assert.match(await migrate(settings), /now in sync/)
    assert.deepEqual(await sql('SELECT count(note) FROM invoices'), ['0'])
    assert.deepEqual(await ourTables(), tables)
  })

  test('Prisma migrate dev drops a fence table from an earlier migration, unless it has the settings', async (t) => {
    for (const declared of ['', settings]) {
      const { url, ourTables } = await createDatabase('postgres', [])
      const directory = writeFiles(createProject(t, modules), {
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
    const listed = settingsOf('Prisma', 1).match(/holdfast_\w+/g)
    assert.deepEqual(listed, await (await createDatabase('mysql')).ourTables())
  })
})
