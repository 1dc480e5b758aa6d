import assert from 'node:assert/strict'
import { loadavg } from 'node:os'
import { formatNumber, table } from '../scripts/results/table.js'
import { connect } from '../src/connect/index.js'
import type { Leases } from '../src/index.js'
import { tcpProxy } from '../src/verification/faults/tcp-proxy.js'
import { establishedPostgres } from '../test/support/servers/postgres.js'
import { establishedRedis } from '../test/support/servers/redis.js'
import { medianOf } from './support/median.js'
import { quickOrRounds } from './support/quick-or-rounds.js'
import { interval } from './support/rounds.js'

export const summary = 'listing 1,000 jobs, and the delay that history adds to once(): [--quick] [ROUNDS, 5]'

const JOBS = 1_000
const WRITERS = 20
const LIST_GOAL_MS = 2_000
const DISTANT_MS = 60
const PAIRS_PER_ROUND = 4

async function createJobs(leases: Leases): Promise<void> {
  let next = 0
  const write = async () => {
    while (next < JOBS) await leases.once(`job:${next++}`, { slot: 'first' }, () => {})
  }
  await Promise.all(Array.from({ length: WRITERS }, write))
}

async function timeList(leases: Leases): Promise<number> {
  const from = performance.now()
  let count = 0
  for await (const { state } of leases.jobs('job:')) if (state === 'ok') count++
  assert.equal(count, JOBS)
  return performance.now() - from
}

/** Returns the time from the call of `once()` to the start of the work. */
async function timeStart(leases: Leases, slot: string, history: boolean): Promise<number> {
  let startedAt = Number.NaN
  const from = performance.now()
  const { ran } = await leases.once(`start:${history}`, { slot, history }, () => {
    startedAt = performance.now()
  })
  assert.ok(ran)
  return startedAt - from
}

async function measure(url: string, name: string, rounds: number): Promise<{ row: string[]; listMs: number }> {
  await using leases = await connect(url)
  const lists: number[] = []
  while (lists.length < rounds) lists.push(await timeList(leases))
  const pairs: { off: number; on: number }[] = []
  // The first pair warms up. The order alternates, so that neither variant always runs first.
  for (let pair = 0; pair <= rounds * PAIRS_PER_ROUND; pair++) {
    const isOnFirst = pair % 2 === 1
    const first = await timeStart(leases, `${name} ${pair}`, isOnFirst)
    const second = await timeStart(leases, `${name} ${pair}`, !isOnFirst)
    if (pair > 0) pairs.push(isOnFirst ? { on: first, off: second } : { on: second, off: first })
  }
  const starts = (['off', 'on'] as const).map((variant) => medianOf(pairs.map((pair) => pair[variant])).median)
  const listMs = medianOf(lists).median
  const ratio = interval(medianOf(pairs.map(({ on, off }) => on / off)))
  return { row: [name, ...[listMs, ...starts].map(formatNumber), ratio], listMs }
}

export async function run(args: readonly string[]): Promise<void> {
  const { rounds } = quickOrRounds(args)
  const rows: string[][] = []
  let isMet = true
  for (const [name, start] of Object.entries({ Redis: establishedRedis, PostgreSQL: establishedPostgres })) {
    const server = await start()
    const proxy = await tcpProxy({ port: server.port, latencyMs: DISTANT_MS })
    try {
      const url = name === 'Redis' ? server.url() : `${server.url()}?locks=session`
      const writer = await connect(url)
      await createJobs(writer).finally(() => writer.close())
      const local = await measure(url, name, rounds)
      const distantUrl = url.replace(`:${server.port}`, `:${proxy.port}`)
      rows.push(local.row, (await measure(distantUrl, `${name}, ${DISTANT_MS} ms away`, rounds)).row)
      isMet &&= local.listMs < LIST_GOAL_MS
    } finally {
      await proxy.close()
      await server.end()
    }
  }
  console.log(table(['', `list ${JOBS} jobs, ms`, 'start without history, ms', 'with, ms', 'with / without'], rows))
  console.log(`\nload average: ${formatNumber(loadavg()[0] ?? Number.NaN)}`)
  console.log(`goal: a local server lists the jobs in under ${LIST_GOAL_MS} ms; goal met: ${isMet ? 'yes' : 'no'}`)
  if (!isMet) process.exitCode = 1
}
