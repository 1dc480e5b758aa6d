import assert from 'node:assert/strict'
import { mkdtempSync, readFileSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { after, test } from 'node:test'
import { Database } from '../support/sqlite/better-sqlite3.js'
import { guardChecks, sqlGuardChecks } from './guard-checks.js'
import { storeChecks } from './store-checks.js'
import { handovers, orderName, type Version } from './versions.js'

const directory = mkdtempSync(join(tmpdir(), 'holdfast-compat-'))
const database = new Database(join(directory, 'application.db'))
after(() => {
  database.close()
  rmSync(directory, { recursive: true, force: true })
})

const open = async (version: Version, file: string) =>
  (await version.load('./sqlite')).sqliteStore({ path: join(directory, file) })

storeChecks(open, { takesTurns: false, url: (site) => `sqlite:${join(directory, site)}` })

function readFormat(file: string): unknown[] {
  const raw = new Database(join(directory, file))
  const pragmas = ['user_version', 'application_id', 'journal_mode'].map((name) => raw.pragma(name))
  const schema = raw.prepare('SELECT sql FROM sqlite_master ORDER BY name').pluck().all()
  raw.close()
  return [...pragmas, ...schema]
}

for (const [creator, successor] of handovers()) {
  test(`a lease file closed by ${creator.name} opens unchanged in ${successor.name}`, async () => {
    const file = `closed_${orderName([creator, successor])}`
    const first = (await creator.load('.')).createLeases(await open(creator, file))
    const fence = await first.run('k', (lease) => lease.fence)
    await first.run('kept', { minHoldMs: 60_000 }, () => {})
    await first.close()
    const format = readFormat(file)

    const second = (await successor.load('.')).createLeases(await open(successor, file))
    assert.equal(await second.tryAcquire('kept'), null)
    await second.run('k', (lease) => assert.ok(lease.fence > fence))
    await second.close()
    assert.deepEqual(readFormat(file), format)
  })
}

sqlGuardChecks({
  dialect: 'sqlite',
  async sql(...statements) {
    let column: string[] = []
    for (const text of statements) {
      const statement = database.prepare<[], string>(text)
      if (statement.reader) column = statement.pluck().all()
      else statement.run()
    }
    return column
  },
  run({ sql, params }) {
    const statement = database.prepare(sql)
    return statement.reader ? statement.all(...params) : statement.run(...params)
  },
  guarded: ({ sqliteGuard }, lease, statement) => sqliteGuard(database).write(lease, () => database.exec(statement)),
  once: ({ sqliteGuard }, lease, id, statement, options) =>
    sqliteGuard(database, options).once(lease, id, () => database.exec(statement)),
})

guardChecks('fileGuard', ({ fileGuard }, name) => ({
  write: (lease, value) => fileGuard(database, join(directory, name)).write(lease, value),
  read: () => readFileSync(join(directory, name), 'utf8'),
}))
