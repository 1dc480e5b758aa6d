/**
 * Compares `guard.once()` with `guard.write()`, and with itself on a fence table that has many markers.
 *
 * Three calls update one row on a driver's pool: `guard.write()`, `guard.once()` on a fence table that starts empty,
 * and `guard.once()` on one that has a million markers of the same key. The new markers fall at random places between
 * those, and none is old enough to be pruned.
 *
 * The three take turns call by call, and a round's time is the median of 100 calls. Other load on the machine therefore
 * changes the ratios much less than the times.
 */
import assert from 'node:assert/strict'
import { SeededRandom } from '../../lab/simulation/index.js'
import { formatNumber } from '../../scripts/results/table.js'
import { mysqlGuard, postgresGuard } from '../../src/fencing/index.js'
import type { Lease } from '../../src/index.js'
import { type Endpoints, mysqlSql, postgresSql } from '../../test/support/fencing/fenced-resources.js'
import { medianOf } from './median.js'
import { interval } from './rounds.js'

const MARKERS = 1_000_000
/** The calls of each variant in a round. */
const CALLS = 100

export const MARKERS_HEAD = ['', 'write() ms', 'once() ms', 'once() / write()', 'a million markers / none']

const DATABASES = {
  postgres: {
    open: postgresSql,
    guard: postgresGuard,
    series: `generate_series(${MARKERS}, ${2 * MARKERS - 1}) AS seq`,
    uuid: 'gen_random_uuid()',
    settle: ['VACUUM ANALYZE full_fences', 'CHECKPOINT'],
  },
  mysql: {
    open: mysqlSql,
    guard: mysqlGuard,
    series: `seq_${MARKERS}_to_${2 * MARKERS - 1}`,
    uuid: 'UUID()',
    settle: ['ANALYZE TABLE full_fences'],
  },
}

/** Returns a row for {@link MARKERS_HEAD}. */
export async function measureMarkers(
  dialect: keyof typeof DATABASES,
  endpoints: Endpoints,
  lease: Lease,
  rounds: number,
): Promise<string[]> {
  const { open, guard, series, uuid, settle } = DATABASES[dialect]
  await using stack = new AsyncDisposableStack()
  const { pool, query } = stack.adopt(await open(endpoints), (sql) => sql.end())
  const [empty, full] = ['empty_fences', 'full_fences'].map((table) => guard(pool, { table }))
  await query('CREATE TABLE counter (id INTEGER PRIMARY KEY, value INTEGER NOT NULL)')
  await query('INSERT INTO counter VALUES (1, 0)')
  const work = (client) => client.query('UPDATE counter SET value = value + 1 WHERE id = 1')
  const plannedAt = new Date()

  console.error(`${dialect}: inserting the markers`)
  await full.once(lease, { plannedAt, step: 'item-' }, () => {})
  await query(
    `INSERT INTO full_fences SELECT CONCAT(resource, seq), ${uuid}, fence FROM ${series}, ` +
      "(SELECT resource, fence FROM full_fences WHERE resource LIKE '%:item-') AS model",
  )
  for (const statement of settle) await query(statement)
  const last = await full.once(lease, { plannedAt, step: `item-${2 * MARKERS - 1}` }, work)
  assert.equal(last.ran, false, 'the guard must recognize the markers')

  // A job's markers arrive in order. These fall between the others, so that they touch the whole index.
  const random = new SeededRandom(dialect)
  let calls = 0
  const id = () => ({ plannedAt, step: `item-${MARKERS + random.below(MARKERS)}-${calls}` })
  const variants = [
    () => empty.write(lease, work),
    () => empty.once(lease, id(), work),
    () => full.once(lease, id(), work),
  ]

  /** Returns each variant's median. They take turns call by call in random order, so that noise affects all alike. */
  async function round(): Promise<number[]> {
    const times = variants.map((): number[] => [])
    for (let count = 0; count < CALLS; count++)
      for (const left = [...variants.keys()]; left.length > 0; calls++) {
        const [index] = left.splice(random.below(left.length), 1) as [number]
        const from = performance.now()
        await variants[index]()
        times[index].push(performance.now() - from)
      }
    return times.map((each) => medianOf(each).median)
  }

  await round()
  const results: number[][] = []
  while (results.length < rounds) results.push(await round())
  assert.equal((await query('SELECT value FROM counter'))[0]?.value, calls, 'each call must do its work')
  const middle = (index: number) => formatNumber(medianOf(results.map((each) => each[index])).median)
  const ratio = (index: number) => interval(medianOf(results.map((each) => each[index] / each[index - 1])))
  return [dialect, middle(0), middle(1), ratio(1), ratio(2)]
}
