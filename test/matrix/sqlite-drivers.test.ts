/** The store and the guard on a database that the application passes, for each driver but `node:sqlite`. */
import assert from 'node:assert/strict'
import { spawnSync } from 'node:child_process'
import { mkdtempSync, readdirSync, rmSync } from 'node:fs'
import { createRequire } from 'node:module'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { after, test } from 'node:test'
import { setTimeout as sleep } from 'node:timers/promises'
import { sqliteGuard } from '../../src/fencing/index.js'
import { keepingNul } from '../../src/stores/sqlite/nul-text.js'
import { sqliteStore } from '../../src/stores/sqlite.js'
import { conformance } from '../../src/verification/conformance/index.js'
import { consumerTool } from '../support/host/packaging.js'
import { Database } from '../support/sqlite/better-sqlite3.js'
import { leaseIn } from '../support/sqlite/raw.js'

const require = createRequire(import.meta.url)
const directory = mkdtempSync(join(tmpdir(), 'holdfast-drivers-'))

const databases = {
  'better-sqlite3': new Database(join(directory, 'better.db')).defaultSafeIntegers(),
  '@photostructure/sqlite': new (require(consumerTool('@photostructure/sqlite')).DatabaseSync)(join(directory, 'p.db')),
}
after(() => {
  for (const database of Object.values(databases)) database.close()
  rmSync(directory, { recursive: true, force: true })
})

for (const [name, database] of Object.entries(databases)) {
  database.exec('PRAGMA journal_mode = WAL')
  test(`${name}: the guard rolls back a failed write, and refuses an old token and an open transaction`, () => {
    const guard = sqliteGuard(database)
    const lease = (fence: bigint) => ({ key: 'k', fence })
    guard.write(lease(5n), () => database.exec('CREATE TABLE orders (id)'))
    assert.throws(() => guard.write(lease(9n), () => database.exec('DROP TABLE orders; nonsense')), /syntax/)
    guard.write(lease(5n), () => database.exec('INSERT INTO orders VALUES (1)'))
    assert.throws(() => guard.write(lease(4n), assert.fail), { code: 'ERR_LEASE_STALE_FENCE', current: 5n })
    database.exec('BEGIN')
    assert.throws(() => guard.advance(lease(5n)), /already in a transaction/)
    database.exec('ROLLBACK')
  })
  await conformance({
    name,
    test,
    open: async () => sqliteStore(database),
    truth: async (key) => leaseIn(keepingNul(database), key),
    wait: sleep,
  })
}

test('a process without node:sqlite is told so by the first call, and can pass a database instead', () => {
  const cwd = mkdtempSync(join(directory, 'without-'))
  const source = `
    import Database from '${consumerTool('better-sqlite3/lib/index.js')}'
    import { sqliteStore } from '${new URL('../../src/stores/sqlite.js', import.meta.url)}'
    for (const store of [sqliteStore({ path: 'leases.db' }), sqliteStore(new Database('app.db'))]) {
      const call = store.inspect({ namespace: 'n', name: 'k' }, { signal: new AbortController().signal })
      console.log(await call.catch(({ code, effect, message }) => [code, effect, message].join(' ')))
    }`
  const args = ['--no-experimental-sqlite', '--input-type=module', '-e', source]
  const { stdout, stderr } = spawnSync(process.execPath, args, { cwd, encoding: 'utf8' })
  assert.match(stdout, /^ERR_LEASE_UNSUPPORTED none .*needs node:sqlite.*--no-experimental-sqlite.*\nnull\n$/, stderr)
  assert.deepEqual(readdirSync(cwd), ['app.db'])
})
