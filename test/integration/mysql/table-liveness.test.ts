import assert from 'node:assert/strict'
import { after, test } from 'node:test'
import { createLeases } from '../../../src/index.js'
import { mysqlTableStore } from '../../../src/stores/mysql.js'
import { handoverTests } from '../../support/checks/table-handover.js'
import { livenessTests, lockedGapTest, mysqlDatabase, readOnlyPeriodTest } from '../../support/checks/table-liveness.js'
import { mariadbServer } from '../../support/servers/mariadb.js'

const server = await mariadbServer()
after(() => server.end())
const database = mysqlDatabase(server)

handoverTests(database)
livenessTests(database)
lockedGapTest(mysqlDatabase(server, { locksGaps: true }))
readOnlyPeriodTest(database, async (t) => {
  const replica = await mariadbServer(['read-only'])
  t.after(() => replica.end())
  return replica.port
})

test("a session's own server_id is not taken for a promotion", async (t) => {
  const pool = server.pool({ connectionLimit: 1 })
  const leases = createLeases(mysqlTableStore(pool))
  t.after(() => leases.close().finally(() => pool.end()))
  const nextFence = () => leases.run('server ID', { waitMs: 30_000 }, ({ fence }) => fence)
  const first = await nextFence()
  await pool.query('SET SESSION server_id = @@server_id + 1')
  assert.ok((await nextFence()) < first + 2n ** 36n)
})
