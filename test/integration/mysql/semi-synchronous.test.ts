/** A primary that waits for a semi-synchronous replica without falling back. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { createLeases, type Store } from '../../../src/index.js'
import { mysqlTableStore } from '../../../src/stores/mysql.js'
import { cliFixture } from '../../support/cli/fixture.js'
import { mysqlFixture } from '../../support/mysql/fixture.js'
import { absentReplicaTests } from '../../support/sql-session/absent-replica.js'
import { call } from '../../support/sql-session/scenarios.js'
import { until } from '../../support/waiting/until.js'

const fixture = await mysqlFixture(['log-bin=binlog', 'sync-binlog=1', 'rpl-semi-sync-master-timeout=4294967295'])
const { server } = fixture
await server.sql('SET GLOBAL rpl_semi_sync_master_wait_point = AFTER_SYNC')
const requireReplica = (isOn: boolean) => server.sql(`SET GLOBAL rpl_semi_sync_master_enabled = ${isOn}`)
const WRITES = "SELECT id FROM information_schema.processlist WHERE info LIKE 'UPDATE holdfast%'"

absentReplicaTests({
  database: server.database,
  requireReplica,
  countStuck: async () => (await server.sql(WRITES)).length,
})

const cli = cliFixture()
/** Returns what `doctor` says about a failover. */
async function diagnose(query: string): Promise<string> {
  const { code, stdout } = await cli.run(['doctor', '--store', `${server.database.url}${query}`])
  assert.equal(code, 0, stdout)
  return stdout.split('\n').find((line) => line.includes('is promoted')) ?? ''
}

test('doctor names the settings that remove the overlap after a failover', async (t) => {
  t.after(() => server.sql('SET GLOBAL rpl_semi_sync_master_timeout = 4294967295'))
  t.after(() => requireReplica(false))
  assert.match(
    await diagnose('?locks=session'),
    /^ {2}info: .* for as long as .*the lease table.*never times out.*failover\.md#mysql/,
  )
  await server.sql('SET GLOBAL rpl_semi_sync_master_timeout = 1')
  await requireReplica(true)
  assert.match(await diagnose('?locks=table'), /^ {2}warning: .* for as long as .*never times out.*failover\.md#mysql/)
})

test('with those settings, a table lease ends without the replica, and only named locks get a warning', async (t) => {
  const pool = server.pool()
  const table = mysqlTableStore(pool)
  const leases = createLeases(table, { ttlMs: 2_000, callTimeoutMs: 1_000 })
  t.after(() => requireReplica(false).then(() => leases.close().finally(() => pool.end())))
  const lease = await leases.acquire('key')
  await requireReplica(true)
  const risks = async (store: Store) =>
    (await store.probe(call)).findings.flatMap(({ message }) => (message.includes('is promoted') ? [message] : []))
  assert.deepEqual(await risks(table), [])
  assert.match(
    (await risks(fixture.store(t))).join(),
    /named locks are not replicated.*the lease table \(mysqlTableStore\)$/,
  )
  await until('the lease ends', async () => !lease.held, 5_000)
})
