/** The conformance suite for the table store, with the pools and default settings that applications have. */
import { after, describe, it } from 'node:test'
import { conformance } from '../../../src/verification/conformance/index.js'
import { openPool, tableHarness } from '../../support/postgres/table.js'
import { pgbouncer } from '../../support/servers/pgbouncer.js'
import { postgresServer } from '../../support/servers/postgres.js'

const server = await postgresServer(['default_transaction_isolation=serializable'])
after(() => server.end())
const pooler = await pgbouncer(server, 'transaction', 3)
after(() => pooler.end())
await server.sql(`create role app login; grant create on database postgres to app;
  alter role app set default_transaction_isolation = 'read committed';
  revoke select on pg_stat_wal from public;
  revoke execute on function pg_control_system, pg_current_wal_lsn, pg_walfile_name from public`)

const checks: [string, () => Promise<void>][] = []
for (const harness of [
  tableHarness('PgBouncer in transaction mode, serializable', openPool(server, { port: pooler.port })),
  tableHarness('pool of one, restricted functions', openPool(server, { max: 1, user: 'app' }), `Odd "$1'; --`),
  tableHarness('prepared', openPool(server, { user: 'app' }), 'prepared', true),
  tableHarness('prepared, PgBouncer', openPool(server, { port: pooler.port, maxUses: 20 }), 'pooled', true),
])
  await conformance({ ...harness, ttlMs: 1_000, test: (name, run) => checks.push([name, run]) })
describe('conformance', { concurrency: 16 }, () => {
  for (const [name, run] of checks) it(name, run)
})
