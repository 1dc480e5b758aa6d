/** The conformance suite against a real MariaDB server. */
import { after, describe, it } from 'node:test'
import { conformance } from '../../../src/verification/conformance/index.js'
import { mysqlHarness } from '../../support/mysql/harness.js'
import { mariadbServer } from '../../support/servers/mariadb.js'

const server = await mariadbServer(['max-connections=500'])
after(() => server.end())
const checks: [string, () => Promise<void>][] = []
await conformance({ ...mysqlHarness('MariaDB', server), ttlMs: 1_000, test: (name, run) => checks.push([name, run]) })
describe('conformance', { concurrency: 12 }, () => {
  for (const [name, run] of checks) it(name, run)
})
