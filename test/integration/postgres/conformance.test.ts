/** The conformance suite against a real server, directly and through a pooler in session mode. */
import { after, describe, it } from 'node:test'
import { conformance } from '../../../src/verification/conformance/index.js'
import { IS_SAMPLE } from '../../support/host/sample.js'
import { postgresHarness } from '../../support/postgres/harness.js'
import { pgbouncer } from '../../support/servers/pgbouncer.js'
import { postgresServer } from '../../support/servers/postgres.js'

const server = await postgresServer(['max_connections=300'])
after(() => server.end())
const pooler = await pgbouncer(server, 'session', 120)
after(() => pooler.end())
const checks: [string, () => Promise<void>][] = []
for (const harness of [
  postgresHarness('PostgreSQL', server),
  // In a sample, the pipelined run covers the pooler.
  ...(IS_SAMPLE ? [] : [postgresHarness('behind PgBouncer', server, { pooler: 'session' }, pooler.port)]),
  // With a shorter TTL, fewer statements would be in flight.
  { ...postgresHarness('pipelined', server, { pooler: 'session' }, pooler.port, { pipeline: true }), ttlMs: 2_250 },
])
  await conformance({ ttlMs: 1_000, ...harness, test: (name, run) => checks.push([name, run]) })
// List checks run separately: other checks create unresponsive holders, whose locks appear in every namespace.
const lists = (name: string) => name.includes(': list: ')
describe('conformance', { concurrency: 12 }, () => {
  for (const [name, run] of checks) if (!lists(name)) it(name, run)
})
describe('conformance of lists', () => {
  for (const [name, run] of checks) if (lists(name)) it(name, run)
})
