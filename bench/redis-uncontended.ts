import { writeFileSync } from 'node:fs'
import { formatNumber, table } from '../scripts/results/table.js'
import { redisServer } from '../test/support/servers/redis.js'
import type { Id } from './contestants/index.js'
import { barChart, type Panel } from './support/chart.js'
import { pin } from './support/pinned.js'
import { type RedisOptions, redisOptions, USAGE } from './support/redis-options.js'
import { type Throughput, ThroughputBench } from './support/redis-throughput.js'
import { startRelays } from './support/relay.js'
import { middle, nameOf, pairedRatio, type Results, ratioToBaseline } from './support/rounds.js'
import { recordTarget } from './support/targets.js'

export const summary = `uncontended acquire and release, on one Redis server: ${USAGE}`

/** The target throughput relative to raw ioredis on loopback, by the number of calls in flight. One call has none. */
const TARGETS: Readonly<Record<number, number>> = { 16: 1.3, 256: 2.5, 2048: 2.5 }
const TARGET_SHARES = [
  ['holdfast', 1],
  ['holdfast-run', 0.8],
  ['holdfast-node-redis', 0.8],
] as const

type Column = readonly [head: string, results: Results<Throughput>]

export const run = (args: readonly string[]): Promise<void> => measure(redisOptions(args))

export async function measure(options: RedisOptions): Promise<void> {
  const server = await redisServer()
  const { roundTripMs } = options
  const relays = await startRelays([server], roundTripMs)
  const bench = new ThroughputBench([server], options, { relays })
  const panels: Panel[] = []
  const columns: Column[] = []
  try {
    await bench.warmUp()
    for (const inFlight of options.inFlight) {
      const title = `${inFlight.toLocaleString('en')} in flight`
      const results = await bench.measure(title, inFlight)
      columns.push([inFlight.toLocaleString('en'), results])
      panels.push({ title, values: [...results.values()].map((rounds) => middle(rounds, (each) => each.perSecond)) })
      const target = TARGETS[inFlight]
      for (const [id, share] of TARGET_SHARES) {
        const ratio = pairedRatio(results, id, (each) => each.perSecond)
        if (target && !roundTripMs) recordTarget(`${nameOf(id)}, ${title}, × raw`, ratio, 'at least', target * share)
      }
    }
    // With one call in flight, waking an idle core dominates the latency. On one core, it reflects the work done.
    if (!roundTripMs && options.inFlight.includes(1) && pin(bench.pids, 'one core'))
      columns.splice(1, 0, ['1, on one core', await bench.measure('1 in flight, client and server on one core', 1, 3)])
  } finally {
    await bench.end()
    for (const relay of relays) relay.end()
    await server.end()
  }
  if (options.ids.includes('raw') && options.ids.includes('holdfast')) printSummary(options.ids, columns)
  if (options.chart === undefined) return
  const where = roundTripMs ? `Redis with a ${roundTripMs} ms round trip` : 'one Redis server'
  const title = `Leases per second on ${where} (each panel has its own scale)`
  writeFileSync(options.chart, barChart(title, options.ids.map(nameOf), panels))
  console.error(`wrote ${options.chart}`)
}

/** Prints the tables of the published result. */
function printSummary(ids: readonly Id[], columns: readonly Column[]): void {
  const heads = columns.map(([head]) => head)
  const rate = (each: Throughput) => each.perSecond
  const medians = (id: Id, what: string, ...figures: ((each: Throughput) => number)[]) => [
    `${id === 'raw' ? 'Baseline' : nameOf(id)}, ${what}`,
    ...columns.map(([, results]) => figures.map((of) => formatNumber(middle(results.get(id) ?? [], of))).join('/')),
  ]
  const ratios = ids
    .filter((id) => id !== 'raw' && id !== 'raw-queue')
    .map((id) => [nameOf(id), ...columns.map(([, results]) => ratioToBaseline(results, id, rate))])
  const costs = (['raw', 'holdfast'] as const).flatMap((id) => [
    medians(
      id,
      'CPU in µs, client/server',
      (each) => each.cpuUs,
      (each) => each.serverCpuUs,
    ),
    medians(id, 'kB allocated', (each) => each.bytes / 1000),
  ])
  console.log(`\n${table(['Throughput', ...heads], [medians('raw', 'leases/s', rate), ...ratios])}`)
  console.log(`\n${table(['Cost', ...heads], costs)}`)
}
