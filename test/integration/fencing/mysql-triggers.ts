/** When the triggers fire on MySQL and MariaDB, and the manual's steps for replacing an installed INSERT trigger. */
import assert from 'node:assert/strict'
import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import { test } from 'node:test'
import { fenceMigration, isStaleFence } from '../../../src/fencing/index.js'
import { manifest, ROOT, run } from '../../support/host/packaging.js'
import { codeBlocks } from '../../support/repository/markdown.js'

const { up } = fenceMigration({ dialect: 'mysql', table: 'invoices' })
const CREATE = [
  'DROP TABLE IF EXISTS invoices',
  `CREATE TABLE invoices (id INT PRIMARY KEY, issued DATE, due DATE DEFAULT (issued + INTERVAL 30 DAY),
    total INT DEFAULT 1, owed INT NOT NULL DEFAULT (total), tag CHAR(36) DEFAULT (UUID()))`,
]
const insert = (id: number) => `INSERT INTO invoices (id, issued, total) VALUES (${id}, '2030-01-01', 5)`
const defaultsOf = (id: number) => `SELECT CONCAT_WS(' ', due, owed) FROM invoices WHERE id = ${id}`
const STALE = 'UPDATE invoices SET total = 0, lock_version = 8'

export function mysqlTriggers(database, isMariadb: boolean): void {
  const sql = (...statements: string[]) => database().sql(...statements)

  test('an insert stores a default that is computed from another column', async () => {
    assert.deepEqual(await sql(...CREATE, ...up, insert(1), defaultsOf(1)), ['2030-01-31 5'])
  })

  test('a stale update changes nothing, even if a function catches its error or the table is MyISAM', async () => {
    await sql(...CREATE, ...up, insert(1), 'UPDATE invoices SET lock_version = 9')
    await sql(`CREATE FUNCTION careless() RETURNS INT DETERMINISTIC
      BEGIN DECLARE CONTINUE HANDLER FOR SQLEXCEPTION BEGIN END; ${STALE}; RETURN 1; END`)
    assert.deepEqual(await sql('DO careless()', 'SELECT total FROM invoices'), ['5'])
    await assert.rejects(sql('ALTER TABLE invoices ENGINE = MyISAM', STALE), isStaleFence)
    assert.deepEqual(await sql('SELECT total FROM invoices'), ['5'])
  })

  // MariaDB has always stored the right default.
  if (isMariadb) return
  test('the upgrade steps find and replace an old INSERT trigger, and no stale write lands', async (t) => {
    const { server } = database()
    const blocks = codeBlocks('docs/upgrading.md', readFileSync(join(ROOT, 'docs/upgrading.md'), 'utf8'))
    const [findColumns, replace, findRows] = ['DEFAULT_GENERATED', 'DROP TRIGGER holdfast', 'due <=>'].map(
      (text) => blocks.find(({ code }) => code.includes(text)).code,
    )
    const shell = async (script: string, input = '') => {
      const commands = `mysql() { "$CLIENT" --no-defaults -h127.0.0.1 -P${server.port} -uroot -N "$@"; }
        holdfast() { "$NODE" "$CLI" "$@"; }`
      const env = { CLIENT: server.clientProgram, NODE: process.execPath, CLI: join(ROOT, manifest.bin.holdfast) }
      return (await run('sh', ['-euc', `${commands}\n${script}`], ROOT, { ...env, INPUT: input })).stdout
    }
    const client = (input: string) => shell('printf %s "$INPUT" | mysql app', input)
    const app = (...statements: string[]) => sql('USE app', ...statements)
    await sql('CREATE DATABASE app')
    t.after(() => sql('DROP DATABASE app'))
    await app(...CREATE, insert(1))
    await client(readFileSync(join(ROOT, 'test/integration/fencing/released/mysql.sql'), 'utf8'))
    await app(insert(2), 'UPDATE invoices SET lock_version = 9')

    const found = (await client(findColumns)).trim().split('\n').sort()
    assert.deepEqual(
      found.map((row) => row.split('\t').slice(0, 3).join('.')),
      ['app.invoices.due', 'app.invoices.owed'],
    )
    assert.ok(replace.includes(found[0].split('\t')[4]))

    // One stale write follows each command, and others run alongside.
    for (const command of replace.trim().split('\n')) {
      let isRunning = true
      const running = shell(command).finally(() => {
        isRunning = false
      })
      while (isRunning) await assert.rejects(app(STALE), isStaleFence)
      await running
      await assert.rejects(app(STALE), isStaleFence)
    }
    assert.equal(await client(findColumns), '')
    assert.deepEqual(await app(insert(3), defaultsOf(3)), ['2030-01-31 5'])
    await assert.rejects(app('INSERT INTO invoices (id, lock_version) VALUES (4, -1)'), /needs a fence/)
    assert.deepEqual(await app('SELECT lock_version FROM invoices ORDER BY id'), ['9', '9', '0'])
    assert.deepEqual(await app(findRows), ['2'])
  })
}
