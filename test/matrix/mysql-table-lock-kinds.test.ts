import { after, describe } from 'node:test'
import { plainUrlChecks, sessionStoreChecks, switchChecks } from '../support/checks/lock-kinds.js'
import { establishedMysql } from '../support/servers/mariadb.js'

for (const flavor of ['mysql8', 'mysql9'] as const)
  describe(flavor, async () => {
    const server = await establishedMysql(flavor)
    after(() => server.end())
    plainUrlChecks(server)
    sessionStoreChecks(server)
    switchChecks(server)
  })
