import assert from 'node:assert/strict'
import { after, describe, test } from 'node:test'
import { mysqlHarness } from '../support/mysql/harness.js'
import { mysqlServer } from '../support/servers/mariadb.js'
import { cliSmokeTest, conformanceChecks } from './checks.js'

for (const [flavor, version] of [
  ['mysql8', /^8\.4\./],
  ['mysql9', /^9\./],
] as const) {
  describe(flavor, async () => {
    const server = await mysqlServer(flavor, ['max-connections=500'])
    after(() => server.end())
    test('server version', async () => assert.match(String(await server.sql('SELECT VERSION()')), version))
    await conformanceChecks(mysqlHarness(flavor, server, { connectTimeoutMs: 20_000 }))
    cliSmokeTest(flavor, `mysql://root@127.0.0.1:${server.port}/test`)
  })
}
