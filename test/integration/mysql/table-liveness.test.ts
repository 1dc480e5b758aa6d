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

/** Tries a free key, whose row `interfere` changes before each of the first `times` grants. */
async function tryAgainst(t, times: number, interfere: (pool, rival, key: string) => Promise<unknown>) {
  const [pool, key] = [server.pool(), t.name]
  const rival = createLeases(mysqlTableStore(pool), { ttlMs: 30_000 })
  let grants = 0
  async function query(text, values) {
    if (text.includes('fence = GREATEST(fence + 1') && grants++ < times) await interfere(pool, rival, key)
    return pool.query(text, values)
  }
  const leases = createLeases(mysqlTableStore({ query }), { ttlMs: 30_000, waitForStore: true, callTimeoutMs: 10_000 })
  t.after(() => Promise.all([leases.close(), rival.close()]).finally(() => pool.end()))
  const { ran } = await leases.tryRun(key, () => {})
  return { ran, grants }
}

const takeAndFree = (_pool, rival, key) => rival.run(key, { waitMs: 30_000 }, () => {})

test('a grant that loses one race tries again', async (t) => {
  assert.equal((await tryAgainst(t, 1, takeAndFree)).ran, true)
})

test('a key that is granted to a rival before every attempt counts as held', async (t) => {
  const { ran, grants } = await tryAgainst(t, Infinity, takeAndFree)
  assert.equal(ran, false)
  // If the rival prunes the row, the attempt that finds it missing proves nothing.
  assert.ok(grants <= 3, `${grants} attempts`)
})

test('a key whose row changes without a grant does not count as held', async (t) => {
  const change = (pool, _rival, key) =>
    pool.query('UPDATE holdfast_leases SET version = UNHEX(MD5(version)) WHERE name = ?', [key])
  assert.deepEqual(await tryAgainst(t, 4, change), { ran: true, grants: 5 })
})
