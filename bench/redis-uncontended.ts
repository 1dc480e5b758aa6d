import { writeFileSync } from 'node:fs'
import { redisServer } from '../test/support/servers/redis.js'
import { barChart, type Panel } from './support/chart.js'
import { pin } from './support/pinned.js'
import { type RedisOptions, redisOptions, USAGE } from './support/redis-options.js'
import { ThroughputBench } from './support/redis-throughput.js'
import { startRelays } from './support/relay.js'
import { middle, nameOf, pairedRatio } from './support/rounds.js'
import { recordTarget } from './support/targets.js'

export const summary = `uncontended acquire and release, on one Redis server: ${USAGE}`

/** The target throughput relative to raw ioredis on loopback, by the number of calls in flight. */
const TARGETS: Readonly<Record<number, number>> = { 1: 0.75, 16: 1.3, 256: 2.5, 2048: 2.5 }
const TARGET_SHARES = [
  ['holdfast', 1],
  ['holdfast-run', 0.8],
  ['holdfast-node-redis', 0.8],
] as const

export const run = (args: readonly string[]): Promise<void> => measure(redisOptions(args))

export async function measure(options: RedisOptions): Promise<void> {
  const server = await redisServer()
  const { roundTripMs } = options
  const relays = await startRelays([server], roundTripMs)
  const bench = new ThroughputBench([server], options, { relays })
  const panels: Panel[] = []
  try {
    await bench.warmUp()
    for (const inFlight of options.inFlight) {
      const title = `${inFlight.toLocaleString('en')} in flight`
      const results = await bench.measure(title, inFlight)
      panels.push({ title, values: [...results.values()].map((rounds) => middle(rounds, (each) => each.perSecond)) })
      const target = TARGETS[inFlight]
      for (const [id, share] of TARGET_SHARES) {
        const ratio = pairedRatio(results, id, (each) => each.perSecond)
        if (target && !roundTripMs) recordTarget(`${nameOf(id)}, ${title}, × raw`, ratio, 'at least', target * share)
      }
    }
    // With one call in flight, waking an idle core dominates the latency. On one core, it reflects the work done.
    if (!roundTripMs && options.inFlight.includes(1) && pin(bench.pids, 'one core'))
      await bench.measure('1 in flight, client and server on one core', 1, 3)
  } finally {
    await bench.end()
    for (const relay of relays) relay.end()
    await server.end()
  }
  if (options.chart === undefined) return
  const where = roundTripMs ? `Redis with a ${roundTripMs} ms round trip` : 'one Redis server'
  const title = `Leases per second on ${where} (each panel has its own scale)`
  writeFileSync(options.chart, barChart(title, options.ids.map(nameOf), panels))
  console.error(`wrote ${options.chart}`)
}
