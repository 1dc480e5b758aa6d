import { after } from 'node:test'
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
