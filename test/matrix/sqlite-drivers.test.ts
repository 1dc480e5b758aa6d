/** The store and the guard on a database that the application passes, for each driver but `node:sqlite`. */
import assert from 'node:assert/strict'
import { mkdtempSync, rmSync } from 'node:fs'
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
import { leaseIn } from '../support/sqlite/raw.js'

const require = createRequire(import.meta.url)
const directory = mkdtempSync(join(tmpdir(), 'holdfast-drivers-'))

const databases = {
  'better-sqlite3': new (require('better-sqlite3'))(join(directory, 'better.db')).defaultSafeIntegers(),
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
