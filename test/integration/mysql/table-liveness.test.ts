import assert from 'node:assert/strict'
import { after, test } from 'node:test'
import { createLeases } from '../../../src/index.js'
import { mysqlTableStore } from '../../../src/stores/mysql.js'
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

test("a session's own server_id is not taken for a promotion", async (t) => {
  const pool = server.pool({ connectionLimit: 1 })
  const leases = createLeases(mysqlTableStore(pool))
  t.after(() => leases.close().finally(() => pool.end()))
  const nextFence = () => leases.run('server ID', { waitMs: 30_000 }, ({ fence }) => fence)
  const first = await nextFence()
  await pool.query('SET SESSION server_id = @@server_id + 1')
  assert.ok((await nextFence()) < first + 2n ** 36n)
})

test('a promotion that cannot advance a token, because of an earlier fenceFloor, gives a warning', async (t) => {
  const own = await mariadbServer()
  const pool = own.pool()
  const opened = []
  t.after(async () => {
    await Promise.all(opened.map((leases) => leases.close()))
    await pool.end().finally(() => own.end())
  })
  const client = () => {
    const warnings: string[] = []
    const onWarning = ({ code, message }) => code === 'HOLDFAST_FENCE_WENT_BACK' && warnings.push(message)
    const store = mysqlTableStore(pool)
    const grant = async (key: string, fenceFloor?: bigint) => {
      const leases = createLeases(store, { onWarning, fenceFloor })
      opened.push(leases)
      await leases.run(key, { waitMs: 30_000 }, () => {})
    }
    return { warnings, grant }
  }
  const witness = client()
  await witness.grant('low')
  await witness.grant('high', 2n ** 53n)
  await witness.grant('high')
  await own.sql('SET GLOBAL server_id = @@server_id + 1')
  await witness.grant('low')
  assert.deepEqual(witness.warnings, [])
  await witness.grant('high')
  assert.match(witness.warnings.join(), /promoted, but that has not advanced the fencing token of "high"/)
  const later = client()
  await later.grant('high')
  assert.deepEqual(later.warnings, [])
})
