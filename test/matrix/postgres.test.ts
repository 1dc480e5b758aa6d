import assert from 'node:assert/strict'
import { after, test } from 'node:test'
import { postgresHarness } from '../support/postgres/harness.js'
import { openPool, tableHarness } from '../support/postgres/table.js'
import { postgresServer } from '../support/servers/postgres.js'
import { cliSmokeTest, conformanceChecks } from './checks.js'

const server = await postgresServer([], { toolchain: 'postgres18' })
after(() => server.end())

await conformanceChecks(postgresHarness('postgres18', server))
await conformanceChecks(tableHarness('postgres18 table', openPool(server)))
cliSmokeTest('postgres18', `${server.url()}?locks=session`)
test('server version', async () => assert.match(String(await server.sql('SHOW server_version')), /^18\./))
