/** A primary that waits for a semi-synchronous replica without falling back. */
import { mysqlFixture } from '../../support/mysql/fixture.js'
import { absentReplicaTests } from '../../support/sql-session/absent-replica.js'

const { server } = await mysqlFixture(['log-bin=binlog', 'sync-binlog=1', 'rpl-semi-sync-master-timeout=4294967295'])
await server.sql('SET GLOBAL rpl_semi_sync_master_wait_point = AFTER_SYNC')
const requireReplica = (isOn: boolean) => server.sql(`SET GLOBAL rpl_semi_sync_master_enabled = ${isOn}`)
const WRITES = "SELECT id FROM information_schema.processlist WHERE info LIKE 'UPDATE holdfast%'"

absentReplicaTests({
  database: server.database,
  requireReplica,
  countStuck: async () => (await server.sql(WRITES)).length,
})
