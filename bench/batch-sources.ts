/**
 * Runs `guard.each()` over a million rows, read from a cursor and from keyset pages. A step commits only its marker, so
 * the figures are the cost of `each()` itself. Each source gets a new PostgreSQL server on loopback, with
 * `synchronous_commit` off. The lease is in the same database.
 *
 * After each tenth of the items, it notes the time, collects the garbage and reads the size of the heap. The time of a
 * step is the elapsed time divided by the number of steps, so it is less than the latency of one. The snapshot's age is
 * that of the server's oldest, in transaction IDs. Vacuum cannot remove a row version that was replaced since.
 *
 * The run fails unless each item is done once and the heap stays flat. `each()` remembers a run's first 100,000 steps,
 * and the hash tables for them double once more after that, so the heap is compared from twice that number on.
 *
 * - `--items N` sets the number of items.
 * - `--only ID,…` selects from `cursor` and `pages`.
 */
import assert from 'node:assert/strict'
import { createRequire } from 'node:module'
import { parseArgs } from 'node:util'
import { setFlagsFromString } from 'node:v8'
import { runInNewContext } from 'node:vm'
import pg from 'pg'
import { formatNumber, table } from '../scripts/results/table.js'
import { connect } from '../src/connect/index.js'
import { postgresGuard } from '../src/fencing/index.js'
import { MAX_REMEMBERED } from '../src/fencing/sql/once/runs.js'
import { consumerTool } from '../test/support/host/packaging.js'
import { establishedPostgres } from '../test/support/servers/postgres.js'
import { parseItems, parseOnly } from './support/batch-options.js'

export const summary =
  'the heap and the time of a step of each(), over a cursor and over pages: [--items 1000000] [--only cursor,pages]'

const SAMPLES = 10
const ROWS_A_READ = 1_000
const CONCURRENCY = 16
const SETTLED = 2 * MAX_REMEMBERED
const GOAL_GROWTH_MB = 5
const SNAPSHOT_AGE = 'SELECT coalesce(max(age(backend_xmin)), 0) AS age FROM pg_stat_activity'

interface Customer {
  readonly id: number
}
interface Sample {
  readonly done: number
  readonly stepMs: number
  /** Of this process. */
  readonly cpuMs: number
  readonly heapMb: number
  readonly snapshotAge: number
}

const SOURCES = {
  async *cursor(pool: pg.Pool): AsyncGenerator<Customer> {
    const QueryStream = createRequire(consumerTool('pg-query-stream'))('pg-query-stream')
    const client = await pool.connect()
    try {
      yield* client.query(new QueryStream('SELECT * FROM customers ORDER BY id', [], { batchSize: ROWS_A_READ }))
    } finally {
      client.release()
    }
  },
  async *pages(pool: pg.Pool): AsyncGenerator<Customer> {
    for (let after = 0; ;) {
      const { rows } = await pool.query(`SELECT * FROM customers WHERE id > $1 ORDER BY id LIMIT ${ROWS_A_READ}`, [
        after,
      ])
      if (rows.length === 0) return
      yield* rows
      after = rows.at(-1).id
    }
  },
}
type Source = keyof typeof SOURCES

function liveHeapMb(): number {
  runInNewContext('gc(); gc()')
  return process.memoryUsage().heapUsed / 1e6
}

async function measure(source: Source, items: number): Promise<Sample[]> {
  await using stack = new AsyncDisposableStack()
  const server = stack.adopt(await establishedPostgres(), (started) => started.end())
  // The tests' servers have small WAL segments, which lower max_wal_size from its default.
  server.configure('synchronous_commit = off', 'max_wal_size = 1GB')
  await server.sql('SELECT pg_reload_conf()')
  await server.sql(`CREATE TABLE customers (id integer PRIMARY KEY, name text NOT NULL);
    INSERT INTO customers SELECT id, md5(id::text) FROM generate_series(1, ${items}) AS id`)
  await server.sql('VACUUM ANALYZE customers')
  const pool = stack.adopt(new pg.Pool(server.config), (opened) => opened.end())
  const leases = stack.adopt(await connect(`${server.url()}?locks=table`), (opened) => opened.close())
  const guard = postgresGuard(pool)

  const samples: Sample[] = []
  const mark = (done: number) => ({ done, at: performance.now(), cpu: process.cpuUsage() })
  let last = mark(0)
  async function sample(done: number): Promise<void> {
    const steps = done - last.done
    const stepMs = (performance.now() - last.at) / steps
    const { user, system } = process.cpuUsage(last.cpu)
    const heapMb = liveHeapMb()
    last = mark(done)
    const snapshotAge = Number((await pool.query(SNAPSHOT_AGE)).rows[0].age)
    samples.push({ done, stepMs, cpuMs: (user + system) / 1_000 / steps, heapMb, snapshotAge })
    console.error(`${source}: ${done} items, ${formatNumber(stepMs)} ms a step, ${formatNumber(heapMb)} MB`)
  }

  let done = 0
  const options = { step: ({ id }: Customer) => id, concurrency: CONCURRENCY }
  const result = await leases.run('billing', (lease) =>
    guard.each(lease, { plannedAt: new Date() }, SOURCES[source](pool), options, async (_customer, commit) => {
      await commit()
      if (++done % Math.floor(items / SAMPLES) === 0) await sample(done)
    }),
  )
  assert.deepEqual({ ...result, calls: done }, { done: items, skipped: 0, calls: items }, 'each item must be done once')
  const [rows] = await server.sql('SELECT count(*) FROM holdfast_fences')
  assert.ok(Number(rows) > items, 'each item must have a marker')
  return samples
}

function growthMb(samples: readonly Sample[]): number | undefined {
  const [first, ...later] = samples.filter(({ done }) => done >= SETTLED).map(({ heapMb }) => heapMb)
  return later.length > 0 ? Math.max(...later) - first : undefined
}

export async function run(args: readonly string[]): Promise<void> {
  const options = { items: { type: 'string', default: '1000000' }, only: { type: 'string' } } as const
  const { values } = parseArgs({ args: [...args], options })
  const items = parseItems(values.items, 1_000)
  const sources = parseOnly(values.only, Object.keys(SOURCES) as Source[])
  setFlagsFromString('--expose-gc')
  console.log(`${items.toLocaleString('en')} steps that commit only their marker, on a \`pg\` pool over loopback,`)
  console.log(
    `with a concurrency of ${CONCURRENCY} and \`synchronous_commit\` off. Times are averages since the row above.`,
  )
  for (const source of sources) {
    const samples = await measure(source, items)
    const rows = samples.map(({ done, stepMs, cpuMs, heapMb, snapshotAge }) => [
      done.toLocaleString('en'),
      ...[stepMs, cpuMs, heapMb].map(formatNumber),
      snapshotAge.toLocaleString('en'),
    ])
    console.log(
      `\n${table([`Items from ${source}`, 'Step, ms', 'Client CPU, ms', 'Live heap, MB', 'Snapshot age'], rows)}`,
    )
    const growth = growthMb(samples)
    if (growth === undefined) continue
    const isMet = growth <= GOAL_GROWTH_MB
    const goal = `after ${SETTLED.toLocaleString('en')} items, the heap grows by at most ${GOAL_GROWTH_MB} MB`
    console.log(`\ngoal: ${goal}; goal met: ${isMet ? 'yes' : 'no'}`)
    if (!isMet) process.exitCode = 1
  }
}
