/** `holdfast schema`, for a role that cannot create tables, and beside drizzle-kit. */
import assert from 'node:assert/strict'
import { execFile } from 'node:child_process'
import { mkdtempSync, readFileSync, rmSync, symlinkSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { after, test } from 'node:test'
import { fileURLToPath } from 'node:url'
import { promisify } from 'node:util'
import { connect } from '../../../src/connect/index.js'
import { schedule } from '../../../src/jobs/schedule/index.js'
import { cliFixture, eventually } from '../../support/cli/fixture.js'
import { establishedMariadb } from '../../support/servers/mariadb.js'
import { establishedPostgres } from '../../support/servers/postgres.js'

const root = fileURLToPath(new URL('../../../..', import.meta.url))
const cli = cliFixture()
const [postgres, mariadb] = await Promise.all([establishedPostgres(), establishedMariadb()])
after(() => Promise.all([postgres.end(), mariadb.end()]))

const ROLE = `a "b' \`c; --`
const SERVERS = [
  {
    dialect: 'postgres',
    port: postgres.port,
    admin: 'postgres',
    role: `"${ROLE.replaceAll('"', '""')}"`,
    records: 'holdfast.lease_records',
    sql: (statements, database = 'postgres') => postgres.sql(statements.join(';\n'), { database }),
  },
  {
    dialect: 'mysql',
    port: mariadb.port,
    admin: 'root',
    role: `'${ROLE.replaceAll("'", "''")}'@'%'`,
    records: 'holdfast_lease_records',
    sql: (statements, database = 'test') => mariadb.sql(`use ${database}`, ...statements),
  },
]
for (const { sql, role } of SERVERS) await sql([`create user ${role}`])

async function json(...args) {
  const { code, stdout, stderr } = await cli.run([...args, '--json'])
  assert.equal(code, 0, stdout + stderr)
  return JSON.parse(stdout)
}

const recordWarnings = async (...args) =>
  (await json('doctor', '--store', ...args)).findings.filter(({ message }) => message.includes('record table'))

for (const { dialect, port, admin, role, records, sql } of SERVERS) {
  const urlOf = (user, path) => `${dialect}://${encodeURIComponent(user)}@127.0.0.1:${port}/${path}`

  for (const locks of ['session', 'table'])
    test(`${dialect}, ${locks}: one migration serves leases and jobs, and doctor notices what jobs lack`, async (t) => {
      const database = `with_${locks}`
      const url = urlOf(ROLE, `${database}?locks=${locks}`)
      await sql([`create database ${database}`])
      const migration = await json('schema', '--store', url)
      await sql(migration, database)
      assert.deepEqual(await recordWarnings(url), [])

      const problems = []
      const leases = await connect(url, { onWarning: ({ message }) => problems.push(message) })
      t.after(() => leases.close())
      const first = await leases.run('key', ({ fence }) => fence)
      await sql(migration, database)
      assert.ok((await leases.run('key', ({ fence }) => fence)) > first)
      let runs = 0
      schedule(leases, 'job', { cron: '* * * * * *', timeZone: 'UTC' }, () => runs++)
      await eventually('the job has run', () => runs > 0, 30_000)
      await leases.close({ drainMs: 10_000 })
      assert.match((await cli.run(['history', 'job', '--store', url])).stdout, /succeeded/)
      assert.doesNotMatch(problems.join('\n'), /denied/)

      for (const damage of [`revoke delete on ${records} from ${role}`, `drop table ${records}`]) {
        await sql([damage], database)
        assert.deepEqual(await recordWarnings(urlOf(admin, `${database}?locks=${locks}`)), [])
        const [warning] = await recordWarnings(url)
        assert.match(warning?.message, /jobs and once\(\) need .* Ask an administrator to run: /, damage)
        await sql(migration, database)
      }
    })

  test(`${dialect}: with the guide's declarations, drizzle-kit push drops nothing`, async (t) => {
    const directory = mkdtempSync(join(tmpdir(), 'holdfast-'))
    t.after(() => rmSync(directory, { recursive: true }))
    symlinkSync(join(root, 'tools/consumers/node_modules'), join(directory, 'node_modules'))
    const pages = ['docs/guides/orms.md', 'docs/reference/fencing.md']
    const guide = pages.map((page) => readFileSync(join(root, page), 'utf8')).join('\n')
    const url = urlOf(admin, 'drizzle')
    const [core, kitDialect] = dialect === 'postgres' ? ['pg', 'postgresql'] : ['mysql', 'mysql']
    const push = async (filters = '', column = '') => {
      writeFileSync(
        join(directory, 'drizzle.config.ts'),
        `export default { dialect: '${kitDialect}', schema: 'schema.ts',
          dbCredentials: { url: '${url}' }, ${filters} }`,
      )
      writeFileSync(
        join(directory, 'schema.ts'),
        `import { sql } from 'drizzle-orm'
        import { bigint, text, ${core}Table } from 'drizzle-orm/${core}-core'
        export const invoices = ${core}Table('invoices', { name: text().notNull(), ${column} })`,
      )
      const args = ['node_modules/drizzle-kit/bin.cjs', 'push', '--force', '--verbose']
      return (await promisify(execFile)(process.execPath, args, { cwd: directory, timeout: 120_000 })).stdout
    }
    await sql(['create database drizzle'])
    const statements = [
      'create table invoices (name text not null)',
      ...(await json('schema', '--store', `${url}?locks=table`, '--no-grants')),
      ...(await json('fence', 'sql', '--dialect', dialect)),
      ...(await json('fence', 'sql', '--dialect', dialect, '--table', 'invoices')),
    ]
    await sql(statements, 'drizzle')
    const declared = await push(guide.match(/^\w+Filter: .*/gm).join(''), guide.match(/^lockVersion: .*?,$/ms)[0])
    assert.match(declared, /No changes detected|Changes applied/)
    assert.doesNotMatch(declared, /DROP|truncate/i)
    assert.match(await push(), /DROP TABLE .holdfast_fences.*DROP COLUMN .lock_version/s)
  })
}

test('doctor notices what jobs lack on each member of a quorum', async () => {
  const stores = []
  for (const { dialect, port, records, sql } of SERVERS) {
    const url = `${dialect}://${encodeURIComponent(ROLE)}@127.0.0.1:${port}/member?locks=table`
    await sql(['create database member'])
    await sql([...(await json('schema', '--store', url)), `drop table ${records}`], 'member')
    stores.push(url)
  }
  assert.equal((await recordWarnings(stores[0], '--store', stores[1], '--allow-fewer')).length, 2)
})

for (const locks of ['session', 'table'])
  test(`${locks}: a custom schema stays an identifier`, async () => {
    const query = `locks=${locks}&holdfast-schema=A%22%3Bb${locks}`
    const url = `postgres://${encodeURIComponent(ROLE)}@127.0.0.1:${postgres.port}/postgres?${query}`
    await postgres.sql((await cli.run(['schema', '--store', url])).stdout)
    const { code, stderr } = await cli.run(['run', '--store', url, '--slot', 'a', 'key', '--', 'true'])
    assert.equal(code, 0, stderr)
  })

test('wrong arguments get a remedy', async () => {
  for (const [args, message] of [
    [[], /only SQL servers/],
    [['--store', 'postgres://db/shop'], /names no user/],
    [['--store', 'mysql://db/shop', '--grant-to', "'app'@'%'"], /without SQL quotes/],
    [['--store', 'mysql://db/shop', '--grant-to', 'app', '--no-grants'], /cannot be combined/],
  ]) {
    const { code, stdout, stderr } = await cli.run(['schema', ...args])
    assert.deepEqual([code, stdout], [64, ''])
    assert.match(stderr, message)
  }
})

for (const locks of ['session', 'table'])
  for (const lacking of ['tables', 'grants'])
    test(`postgres, ${locks}: schedules without ${lacking} give one short warning, whose remedy works`, async (t) => {
      const database = `no_${lacking}_${locks}`
      const url = `postgres://${encodeURIComponent(ROLE)}@127.0.0.1:${postgres.port}/${database}?locks=${locks}`
      const apply = async (...flags) =>
        postgres.sql((await json('schema', '--store', url, ...flags)).join(';\n'), { database })
      await postgres.sql(`create database ${database}`)
      if (lacking === 'grants') await apply('--no-grants')

      const warnings = []
      const leases = await connect(url, { ttlMs: 3_000, onWarning: (warning) => warnings.push(warning) })
      t.after(() => leases.close())
      let runs = 0
      for (const key of ['a', 'b']) schedule(leases, key, { cron: '* * * * * *', timeZone: 'UTC' }, () => runs++)
      const isReminder = ({ code }) => code === 'HOLDFAST_STORE_FAILING'
      await eventually('the reminder has come', () => warnings.some(isReminder), 30_000)
      const denials = warnings.filter(({ message }) => message.includes('permission denied'))
      assert.equal(denials.filter((warning) => !isReminder(warning)).length, 1, JSON.stringify(warnings))
      for (const { message } of denials) {
        assert.match(message, /"holdfast schema --store URL"/)
        assert.doesNotMatch(message, /grant usage/)
      }
      // An error still has the statements.
      await assert.rejects(leases.tryAcquire('key'), /to run: .*grant usage on schema/)

      await apply()
      await eventually('a job has run', () => runs > 0, 30_000)
    })

test("postgres: the printed SQL leaves a migration tool's transaction open", async () => {
  await postgres.sql('create database rolled_back')
  const sql = (text) => postgres.sql(text, { database: 'rolled_back' })
  const store = `postgres://postgres@127.0.0.1:${postgres.port}/rolled_back?locks=table`
  for (const [table, ...args] of [
    ['holdfast_fences', 'fence', 'sql', '--dialect', 'postgres'],
    ['holdfast.leases', 'schema', '--store', store],
  ]) {
    await sql(`begin;\n${(await cli.run(args)).stdout}\nselect from ${table}; rollback`)
    await assert.rejects(sql(`select from ${table}`), /does not exist/)
  }
})
