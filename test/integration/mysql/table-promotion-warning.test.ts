/** A promotion cannot advance a token that `fenceFloor` has put far ahead of the clock, so the store warns. */
import assert from 'node:assert/strict'
import { after, afterEach, beforeEach, test } from 'node:test'
import { setTimeout as sleep } from 'node:timers/promises'
import { createLeases } from '../../../src/index.js'
import { mysqlTableStore } from '../../../src/stores/mysql.js'
import { mysqlDatabase, tableClients } from '../../support/checks/table-liveness.js'
import { mariadbServer } from '../../support/servers/mariadb.js'

const server = await mariadbServer()
const pool = server.pool()
after(() => pool.end().finally(() => server.end()))

const FLOOR = 2n ** 53n
const WAIT = { waitMs: 30_000 }
const opened = []

beforeEach(() => pool.query('DROP TABLE IF EXISTS holdfast_leases, holdfast_pruned_fence'))
afterEach(() => Promise.all(opened.splice(0).map((leases) => leases.close())))

function client(fenceFloor?: bigint) {
  const warnings: string[] = []
  const onWarning = ({ code, message }) => code === 'HOLDFAST_FENCE_WENT_BACK' && warnings.push(message)
  const leases = createLeases(mysqlTableStore(pool), { onWarning, fenceFloor })
  opened.push(leases)
  return { leases, warnings, grant: (key: string) => leases.run(key, WAIT, ({ fence }) => fence) }
}

const promote = () => server.sql('SET GLOBAL server_id = @@global.server_id + 1')

/** A new store prunes after its first grant. */
async function prune(key: string) {
  const exists = async () => (await pool.query('SELECT 1 FROM holdfast_leases WHERE name = ?', [key]))[0].length > 0
  for (let attempts = 0; await exists(); attempts++) {
    assert.ok(attempts < 100, 'the row was not pruned')
    await client().grant('pruning')
    await sleep(100)
  }
}

function assertWarned({ warnings }, key: string) {
  assert.equal(warnings.length, 1)
  assert.ok(warnings[0].includes(`promoted, but that has not advanced the fencing token of "${key}"`), warnings[0])
}

test('a promotion that advances the token gives no warning', async () => {
  const witness = client()
  const before = await witness.grant('low')
  await promote()
  assert.ok((await witness.grant('low')) > before + 2n ** 36n)
  assert.deepEqual(witness.warnings, [])
})

test('a store with the floor warns after the promotion, and a store that starts later does not', async () => {
  const witness = client(FLOOR)
  await witness.grant('high')
  assert.deepEqual(witness.warnings, [])
  await promote()
  await witness.grant('high')
  assertWarned(witness, 'high')
  const later = client(FLOOR)
  await later.grant('high')
  assert.deepEqual(later.warnings, [])
})

for (const key of ['high', 'never used'])
  test(`a store without the floor warns of "${key}" after the row with the floor was pruned`, async () => {
    const witness = client()
    await witness.grant('low')
    await client(FLOOR).grant('high')
    await prune('high')
    await promote()
    assert.ok((await witness.grant(key)) > FLOOR)
    assertWarned(witness, key)
  })

test('a handover to a local waiter gives the warning', async () => {
  const witness = client(FLOOR)
  const lease = await witness.leases.acquire('high', WAIT)
  const next = witness.grant('high')
  await promote()
  // A handover leaves it to an ordinary grant to record the promotion.
  await client().grant('low')
  assert.deepEqual(witness.warnings, [])
  await lease.release()
  await next
  assertWarned(witness, 'high')
})

for (const isShared of [false, true])
  for (const fenceFloor of [undefined, FLOOR]) {
    const where = isShared ? "on the application's pool" : 'from a URL'
    test(`at 60 ms, a busy store ${where} grants, and ${fenceFloor ? 'warns once' : 'is silent'}`, async (t) => {
      const { open, warnings } = tableClients(t, mysqlDatabase(server))
      const { leases, query } = await open({ roundTripMs: 60, isShared, fenceFloor, ttlMs: 30_000 })
      const fences = new Map<string, bigint>()
      const loops = [...'aabbcc'].map(async (key, loop) => {
        for (let round = 0; round < 5; round++) {
          if (loop === 0 && round === 2) await promote()
          await leases.run(key, WAIT, async ({ fence }) => {
            assert.ok(fence > (fences.get(key) ?? 0n))
            fences.set(key, fence)
            await query('SELECT 1')
          })
        }
      })
      await Promise.all(loops)
      assert.equal(warnings.filter(({ code }) => code === 'HOLDFAST_FENCE_WENT_BACK').length, fenceFloor ? 1 : 0)
    })
  }
