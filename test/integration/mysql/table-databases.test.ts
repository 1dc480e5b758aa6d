/** The table store on MariaDB, in an application that has a database for each tenant. */
import assert from 'node:assert/strict'
import { after, test } from 'node:test'
import { mysqlTableStore } from '../../../src/stores/mysql.js'
import { switchedDatabaseTests } from '../../support/mysql/switched-databases.js'
import { call, claimOf, hold, TableFixture } from '../../support/mysql/table-fixture.js'
import { mysqlServer } from '../../support/servers/mariadb.js'

const fixture = await TableFixture.start('mariadb')
after(() => fixture.end())

switchedDatabaseTests(fixture)

test('the configured name may differ in case if the server ignores that', async (t) => {
  const server = await mysqlServer('mariadb', ['lower-case-table-names=1'])
  const pool = server.pool({ database: 'TEST', connectionLimit: 1 })
  const store = mysqlTableStore(pool)
  t.after(async () => {
    await store.close()
    await pool.end()
    await server.end()
  })
  await hold(store, claimOf('k', 'a'))
  for (const text of ['CREATE DATABASE tenant', 'USE tenant']) await pool.query(text)
  assert.equal((await store.acquire(claimOf('k', 'b'), call)).kind, 'held')
})
