/** The record tests of both MySQL stores. They run on MariaDB and MySQL. */
import { type TestContext, test } from 'node:test'
import { createConnection } from 'mysql2/promise'
import type { Store } from '../../../src/store.js'
import { mysqlStore } from '../../../src/stores/mysql.js'
import type { MariadbServer } from '../servers/mariadb.js'
import { assertServerChecksOwnership, assertSurvivesLockedRecords, recordTests } from '../sql-session/scenarios.js'

const table = 'holdfast_lease_records'

export function mysqlRecordTests(
  server: MariadbServer,
  leaseTables: readonly string[],
  open: (t: TestContext, user: string) => Store,
): void {
  recordTests({
    table,
    sql: (text) => server.sql(text),
    open: (t) => open(t, 'root'),
    async openLimited(t) {
      const grants = leaseTables.map((name) => `GRANT SELECT, INSERT, UPDATE, DELETE ON ${name} TO leases_only`)
      await server.sql('DROP USER IF EXISTS leases_only', 'CREATE USER leases_only', ...grants)
      return open(t, 'leases_only')
    },
  })
}

export function sessionRecordTests(server: MariadbServer): void {
  const connect = (user = 'root') => createConnection({ ...server.config, user })
  const open = (t: TestContext, create: () => ReturnType<typeof connect>) => {
    const store = mysqlStore(create, { trustRestart: true, connectTimeoutMs: 20_000 })
    t.after(() => store.close())
    return store
  }
  mysqlRecordTests(server, ['holdfast_lease_fences'], (t, user) => open(t, () => connect(user)))

  test('a locked record table does not affect other leases', (t) =>
    assertSurvivesLockedRecords(open(t, connect), async () => {
      const locker = await connect()
      await locker.query(`LOCK TABLES ${table} READ`)
      return () => locker.end()
    }))

  test('a session that has lost its lock writes no record', async (t) => {
    const connection = await connect()
    const unused = [connection]
    const store = open(t, async () => unused.pop() ?? connect())
    const unlock = "DO RELEASE_ALL_LOCKS(), GET_LOCK(CONCAT('hf-session:', CONNECTION_ID()), 0)"
    await assertServerChecksOwnership(store, () => connection.query(unlock))
  })
}
