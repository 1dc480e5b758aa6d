/** The table store on MySQL 8.4. */
import assert from 'node:assert/strict'
import { after, test } from 'node:test'
import { mysqlTableStore } from '../../src/stores/mysql.js'
import { lockedRowTests, mysqlDatabase } from '../support/checks/table-liveness.js'
import { likePlanetScale } from '../support/mysql/hosted.js'
import { call, claimOf, hold, TableFixture, tableConformance } from '../support/mysql/table-fixture.js'
import { dedicatedPoolTests, serverTests, stallTests } from '../support/mysql/table-scenarios.js'

const fixture = await TableFixture.start('mysql8')
after(() => fixture.end())
const planetScale = likePlanetScale(fixture.pool())

test('if DDL is disabled, the error contains the migration', async () => {
  const store = mysqlTableStore(planetScale)
  const acquire = () => hold(store, claimOf('migrated', 'a'))
  const readRecord = async () => store.readRecord?.(await acquire(), call)
  const migrateFor = async (use) => {
    const message = await use().then(String, String)
    assert.match(message, /direct DDL is disabled/)
    await fixture.server.sql(...(message.match(/CREATE TABLE [^;]+/g) ?? []))
    assert.deepEqual(await readRecord(), { kind: 'read', values: [] })
  }
  await migrateFor(acquire)
  // Earlier versions recommended a migration without the record table.
  await fixture.server.sql('DROP TABLE holdfast_lease_records')
  await migrateFor(readRecord)
})

test('a grant carries the record at every isolation level', async () => {
  for (const [n, pool] of fixture.variedPools().entries()) {
    const store = mysqlTableStore(pool)
    const first = await hold(store, claimOf(`carried ${n}`, 'a'))
    await store.writeRecord?.(first, { value: 'stored', retainMs: 60_000 }, call)
    await store.release(first, call)
    const held = await hold(store, claimOf(`carried ${n}`, 'b', { readAhead: [] }))
    // A statement that the server rejects falls back to an ordinary read, which would now fail.
    await store.revoke?.(held.key, { force: false }, call)
    const outcome = await store.readRecord?.(held, { ...call, sinceGrantTo: held.owner })
    assert.deepEqual(outcome, { kind: 'read', values: ['stored'] })
    await store.close()
  }
})

tableConformance('varied sessions with the restrictions of PlanetScale', fixture.variedPools().map(likePlanetScale))

lockedRowTests(mysqlDatabase(fixture.server))
dedicatedPoolTests(fixture)
stallTests(fixture)
serverTests(fixture)
