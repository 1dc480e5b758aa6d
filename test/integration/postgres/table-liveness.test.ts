import { after } from 'node:test'
import { handoverTests } from '../../support/checks/table-handover.js'
import { livenessTests, postgresDatabase, readOnlyPeriodTest } from '../../support/checks/table-liveness.js'
import { postgresServer, postgresStandby } from '../../support/servers/postgres.js'

const server = await postgresServer()
after(() => server.end())
const database = postgresDatabase(server)

handoverTests(database)
livenessTests(database)
readOnlyPeriodTest(database, async (t) => {
  const standby = await postgresStandby(server)
  t.after(() => standby.end())
  return standby.port
})
