/** Runs the manual's batch jobs under the failures that they handle. The database is real, and time is virtual. */
import assert from 'node:assert/strict'
import { once } from 'node:events'
import { mkdtempDisposable, open, writeFile } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { after, describe, type TestContext, test } from 'node:test'
import { between, gt, max, sql } from 'drizzle-orm'
import { drizzle } from 'drizzle-orm/node-postgres'
import { integer, pgTable, text } from 'drizzle-orm/pg-core'
import pg from 'pg'
import { drizzleTransactions, postgresGuard } from '../../../src/fencing/index.js'
import { nextRuns, schedule } from '../../../src/jobs/schedule/index.js'
import { deferred } from '../../../src/util/async.js'
import { testLeases } from '../../../src/verification/testing/index.js'
import { example, runExample } from '../../support/repository/manual.js'
import { establishedPostgres } from '../../support/servers/postgres.js'
import { until } from '../../support/waiting/until.js'

const server = await establishedPostgres()
const pool = new pg.Pool({ connectionString: server.url() }).on('error', () => {})
const db = drizzle(pool)
after(async () => {
  await pool.end()
  await server.end()
})

const NIGHT = new Date('2030-01-01T02:30Z')
const column = async (query: string) => (await pool.query({ text: query, rowMode: 'array' })).rows.flat()

/** Creates the tables and two replicas, ten seconds before `NIGHT`. */
async function setUp(t: TestContext, tables: string) {
  await pool.query(`DROP TABLE IF EXISTS customers, invoices, orders, schedules; ${tables}`)
  const here = testLeases({ now: NIGHT.getTime() - 10_000, onWarning() {} })
  t.after(() => here.close())
  const outcomes: string[] = []
  for (const replica of [here.leases, here.other]) replica.observeJobs(({ outcome }) => outcomes.push(outcome))
  const advanceUntil = (what: string, condition: () => boolean, stepMs = 1_000) =>
    until(what, async () => condition() || here.advance(stepMs).then(condition), 60_000)
  return { ...here, outcomes, advanceUntil, resource: t.name }
}

describe('billing every customer', () => {
  const code = example('guides/batch-jobs', 'Bill every customer', 'js')
  const customers = pgTable('customers', { id: integer() })
  const invoices = pgTable('invoices', { id: text(), status: text() })
  const COUNT = 40

  /** The service charges once for each key. `reply` runs after that. */
  async function startBilling(t: TestContext, reply) {
    const here = await setUp(
      t,
      `CREATE TABLE customers AS SELECT generate_series(1, ${COUNT}) AS id;
      CREATE TABLE invoices (id text, status text)`,
    )
    const [keys, calls] = [new Set(), []]
    async function pay({ id }, { idempotencyKey, signal }) {
      keys.add(idempotencyKey)
      calls.push(id)
      await reply(id, signal)
    }
    const guard = postgresGuard(drizzleTransactions(db), { resource: here.resource })
    const start = (leases) => runExample(code, { leases, schedule, guard, db, customers, invoices, pay })
    await start(here.leases)
    async function assertBilledOnce() {
      // The job waits five minutes before a retry.
      await here.advanceUntil('the run succeeds', () => here.outcomes.includes('succeeded'), 15_000)
      const counts = await column('SELECT count(*)::int, count(DISTINCT id)::int FROM invoices')
      assert.deepEqual([keys.size, ...counts], [COUNT, COUNT, COUNT])
    }
    return { ...here, start, calls, assertBilledOnce, repeated: () => calls.filter((id, i) => calls.indexOf(id) < i) }
  }

  test('commits a declined card, and retries only the item that has failed', async (t) => {
    const failing = new Set([7])
    const { assertBilledOnce, outcomes, repeated, leases } = await startBilling(t, (id) => {
      if (id === 3) throw Object.assign(new Error('declined'), { code: 'card_declined' })
      if (failing.delete(id)) throw new Error('no reply')
    })
    await assertBilledOnce()
    assert.deepEqual([outcomes, repeated()], [['failed', 'succeeded'], [7]])
    assert.deepEqual(await column("SELECT id FROM invoices WHERE status = 'declined'"), [`${NIGHT.toISOString()}:3`])
    const { done, skipped, total } = (await leases.history('billing')).runs[0].progress
    assert.deepEqual([done, skipped, total], [1, COUNT - 1, COUNT])
  })

  test('repeats the same key if the holder stops between the payment and its commit', async (t) => {
    const [frozen, resumed] = [new Set([7]), deferred()]
    const job = await startBilling(t, (id) => frozen.delete(id) && resumed.promise)
    await job.advanceUntil('the run starts', () => job.calls.length > 0)
    await until('the others commit', async () => (await column('SELECT id FROM invoices')).length === COUNT - 1)
    job.disconnect()
    await job.start(job.other)
    await job.assertBilledOnce().finally(resumed.resolve)
    assert.deepEqual(job.repeated(), [7])
    job.reconnect()
    await job.advanceUntil('the former holder ends', () => job.outcomes.includes('lost'))
    await job.assertBilledOnce()
  })

  test('starts no item after the drain of a deploy, and another replica does the rest', async (t) => {
    let isSlow = true
    const job = await startBilling(t, async (id, signal) => {
      if (!isSlow || id <= 10) return
      await once(signal, 'abort')
      throw signal.reason
    })
    await job.advanceUntil('16 payments are waiting', () => job.calls.length === 26)
    const closed = job.leases.close({ drainMs: 15_000 })
    await job.advance(15_000)
    await until('the run ends', async () => job.outcomes.length > 0)
    await job.runUntil(closed)
    assert.equal(job.calls.length, 26)
    isSlow = false
    await job.start(job.other)
    await job.assertBilledOnce()
    assert.deepEqual([job.repeated().length, Math.min(...job.repeated())], [16, 11])
  })
})

test("the generator of pages reads every row, and sees a former holder's last update", async (t) => {
  const { resource } = await setUp(t, 'CREATE TABLE customers AS SELECT generate_series(1, 501) AS id, 0 AS balance')
  const customers = pgTable('customers', { id: integer('id'), balance: integer('balance') })
  const guard = postgresGuard(drizzleTransactions(db), { resource })
  const code = example('guides/batch-jobs', 'Long lists', 'js')
  const allCustomers = await runExample(code, { guard, db, customers, gt }, 'allCustomers')
  const [written, lease, balances] = [deferred(), { key: 'billing', fence: 2n }, []]
  const former = guard.write({ ...lease, fence: 1n }, async (tx) => {
    await tx.update(customers).set({ balance: 100 })
    written.resolve()
    await until(
      'the next holder waits',
      async () => (await column('SELECT 1 FROM pg_locks WHERE NOT granted')).length > 0,
    )
  })
  await written.promise
  const work = ({ balance }, commit) => balances.push(balance) && commit()
  await Promise.all([
    former,
    guard.each(lease, 'pages', allCustomers(lease), { step: ({ id }) => id, concurrency: 8 }, work),
  ])
  assert.deepEqual(balances, Array(501).fill(100))
})

test('a file as Windows saves it imports the same records as a clean one', async (t) => {
  const { resource } = await setUp(t, 'SELECT 1')
  const guard = postgresGuard(drizzleTransactions(db), { resource })
  const recordsOf = await runExample(example('guides/batch-jobs', 'Import a file', 'js'), { open }, 'recordsOf')
  await using directory = await mkdtempDisposable(join(tmpdir(), 'holdfast-import-'))
  const path = join(directory.path, 'customers.ndjson')
  const lines = ['{"id":"a"}', '{"id":"b"}']
  const load = async (text) => {
    await writeFile(path, text)
    return guard.each({ key: 'import', fence: 1n }, 'file', recordsOf(path), { step: ({ id }) => id }, (_, commit) =>
      commit(),
    )
  }
  assert.deepEqual(await load(`\ufeff${lines.join('\r\n')}\r\n\r\n`), { done: 2, skipped: 0 })
  assert.deepEqual(await load(lines.join('\n')), { done: 0, skipped: 2 })
  await assert.rejects(load(`${lines[0]}\n{"id":""}`), /1 of 2 steps failed: item 2\./)
})

test('a backfill that has failed updates only the remaining range, and shows its progress', async (t) => {
  const { leases, resource } = await setUp(
    t,
    `CREATE TABLE orders AS SELECT generate_series(1, 5000) AS id, 2 AS net, 3 AS tax, 0 AS total;
    ALTER TABLE orders ADD CONSTRAINT broken CHECK (id <> 2500 OR total = 0)`,
  )
  const orders = pgTable('orders', { id: integer(), total: integer() })
  const guard = postgresGuard(drizzleTransactions(db), { resource })
  const code = example('guides/batch-jobs', 'Backfill a table', 'js')
  const backfill = () => runExample(code, { leases, guard, db, orders, between, max, sql })
  await assert.rejects(backfill(), { code: 'ERR_STEPS_FAILED', done: 5, failed: 1 })
  await pool.query('ALTER TABLE orders DROP CONSTRAINT broken; UPDATE orders SET tax = 4')
  await backfill()
  const totals = await column("SELECT total || ': ' || count(*) FROM orders GROUP BY total ORDER BY total")
  assert.deepEqual(totals, ['5: 4000', '6: 1000'])
  const { done, skipped, total } = (await leases.history('backfill')).runs[0].progress
  assert.deepEqual([done, skipped, total], [1, 5, 6])
})

describe('schedules that tenants change', () => {
  const code = example('../examples/recipes', 'Schedules that tenants change', 'js')
  const dueTimes = async () => (await column('SELECT due FROM schedules ORDER BY id')).map((due) => due.toJSON())

  /** Tenant 1 is due at `NIGHT`, and tenant 2 has been due for three days. */
  async function startReports(t: TestContext, reply) {
    const here = await setUp(t, /CREATE TABLE .*\n.*/.exec(code)[0].replace('//', ''))
    await pool.query(`INSERT INTO schedules VALUES
      (1, '30 2 * * *', 'UTC', '2030-01-01T02:30Z'), (2, '0 9 * * *', 'Europe/Berlin', '2029-12-29T08:00Z')`)
    const keys: string[] = []
    async function sendReport(id, { idempotencyKey }) {
      keys.push(idempotencyKey)
      await reply(id)
    }
    const guard = postgresGuard(pool, { resource: here.resource })
    // The default of `after` is the real time.
    const virtualRuns = (options) => nextRuns({ after: NIGHT, ...options })
    const scope = { leases: here.leases, schedule, nextRuns: virtualRuns, guard, pool, sendReport }
    const saveSchedule = await runExample(code, scope, 'saveSchedule')
    const succeeds = () => here.advanceUntil('a run succeeds', () => here.outcomes.includes('succeeded'))
    return { ...here, keys, saveSchedule, succeeds }
  }

  test('repeat a failed report with the same key, and send one report after an outage', async (t) => {
    const failing = new Set([1])
    const { keys, succeeds } = await startReports(t, (id) => failing.delete(id) && Promise.reject(new Error('down')))
    await succeeds()
    const first = '2030-01-01T02:30:00.000Z:1'
    assert.deepEqual(keys.toSorted(), ['2029-12-29T08:00:00.000Z:2', first, first])
    assert.deepEqual(await dueTimes(), ['2030-01-02T02:30:00.000Z', '2030-01-01T08:00:00.000Z'])
  })

  test('keep a change that is saved during the report, and refuse an invalid one', async (t) => {
    const { saveSchedule, succeeds } = await startReports(t, (id) => id === 1 && saveSchedule(1, '0 0 29 2 *', 'UTC'))
    await succeeds()
    await assert.rejects(saveSchedule(1, '61 * * * *', 'UTC'), RangeError)
    await assert.rejects(saveSchedule(1, '@daily', 'Europe/Nowhere'), RangeError)
    assert.equal((await dueTimes())[0], '2032-02-29T00:00:00.000Z')
  })
})
