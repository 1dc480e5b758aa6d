/** `holdfast fence sql`, piped into the database's own command line, as people apply it. */
import assert from 'node:assert/strict'
import { join } from 'node:path'
import { after, before, describe, test } from 'node:test'
import { bench, ONE_LINE, type Result } from '../../support/cli.js'
import { type DatabaseServer, mysqlDatabase, postgresDatabase } from '../../support/databases.js'
import { needsCommands } from '../../support/tmux.js'

const cli = bench()

async function sqlOf(...args: string[]): Promise<string> {
  const { code, stdout, stderr } = await cli.run(['fence', 'sql', ...args])
  assert.deepEqual([code, stderr], [0, ''])
  return stdout
}

const CREATE = 'CREATE TABLE invoices (id INTEGER NOT NULL PRIMARY KEY, total INTEGER)'
const UPDATE = 'UPDATE invoices SET total = 1, lock_version = 33'

function scenario(dialect: string, apply: (sql: string) => Promise<Result>): void {
  test('applied, it refuses a stale write; undone, the column is gone', async () => {
    const done = async (sql: string) => {
      const { code, stdout, stderr } = await apply(sql)
      assert.equal(code, 0, `${stdout}${stderr}`)
    }
    await done(`${CREATE}; INSERT INTO invoices VALUES (1, 10);`)
    await done(await sqlOf('--dialect', dialect, '--table', 'invoices'))
    await done('UPDATE invoices SET lock_version = 34;')
    assert.match((await apply(`${UPDATE};`)).stderr, /holdfast: stale fence/)
    await done(await sqlOf('--dialect', dialect, '--table', 'invoices', '--undo'))
    assert.match((await apply(`${UPDATE};`)).stderr, /lock_version/)
    await done(await sqlOf('--dialect', dialect))
    await done('SELECT fence FROM holdfast_fences;')
    await done(await sqlOf('--dialect', dialect, '--undo'))
  })
}

for (const [dialect, open, line] of [
  ['postgres', postgresDatabase, (url: string) => ['psql', '-q', '-v', 'ON_ERROR_STOP=1', url]],
  [
    'mysql',
    mysqlDatabase,
    (url: string) => ['mariadb', '--no-defaults', '-h127.0.0.1', `-P${new URL(url).port}`, '-uroot', 'test'],
  ],
] as const) {
  describe(`fence sql --dialect ${dialect}`, () => {
    let server: DatabaseServer
    before(async () => {
      server = await open()
    })
    after(() => server.end())
    scenario(dialect, (input) => {
      const [command = '', ...args] = line(server.url)
      return cli.spawn(command, args, { input }).ended
    })
  })
}

describe('fence sql --dialect sqlite', needsCommands('sqlite3'), () => {
  scenario('sqlite', (input) => cli.spawn('sqlite3', ['-bail', join(cli.folder, 'data.db')], { input }).ended)
})

test('as JSON: the statements one by one', async () => {
  const statements = JSON.parse(await sqlOf('--dialect', 'mysql', '--table', 'invoices', '--json')) as string[]
  assert.ok(statements.length > 4 && statements.every((each) => typeof each === 'string'))
})

for (const args of [
  [],
  ['sql'],
  ['sq', '--dialect', 'mysql'],
  ['sql', '--dialect', 'oracle'],
  ['sql', '--dialect', 'mysql', '--column', 'a'],
  ['sql', '--dialect', 'sqlite', '--table', ''],
]) {
  test(`fence ${args.join(' ')}: bad usage, in one line`, async () => {
    const { code, stdout, stderr } = await cli.run(['fence', ...args])
    assert.deepEqual([code, stdout], [64, ''])
    assert.match(stderr, ONE_LINE)
  })
}
