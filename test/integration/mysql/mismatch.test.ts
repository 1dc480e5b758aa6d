/** Clients that disagree on `locks`. */
import assert from 'node:assert/strict'
import { after, test } from 'node:test'
import { createPool } from 'mysql2/promise'
import { lockOf } from '../../../src/stores/mysql/keys.js'
import { mysqlTableStore } from '../../../src/stores/mysql.js'
import { mysqlFixture } from '../../support/mysql/fixture.js'
import { allowBothKinds } from '../../support/sql-session/both-kinds.js'
import { mismatchTests, warningsOf } from '../../support/sql-session/mismatch.js'

const fixture = await mysqlFixture()
const pool = createPool(fixture.server.config)
after(() => pool.end().catch(() => {}))

await allowBothKinds(fixture.server)
mismatchTests(
  () => fixture.store({ after() {} }),
  () => mysqlTableStore(pool),
)

test('a client that takes no session lock, as in the first release, is found by its key', async (t) => {
  const old = await pool.getConnection()
  t.after(() => old.destroy())
  await old.query(`DO GET_LOCK('${lockOf({ namespace: 'default', name: 'old' }).id}', 0)`)
  assert.match(await warningsOf(mysqlTableStore(pool), 'old'), /other clients use named locks/)
  assert.equal(await warningsOf(mysqlTableStore(pool), 'old', 'shop'), '')
})
