import { formatNumber, table } from '../scripts/results/table.js'
import { redisServer } from '../test/support/servers/redis.js'
import { CONTESTANTS, type Id } from './contestants/index.js'
import { type HandoffStats, summarizeHandoffs } from './support/handoffs.js'
import { hostNow } from './support/host-clock.js'
import { type RedisOptions, redisOptions, USAGE } from './support/redis-options.js'
import { ThroughputBench } from './support/redis-throughput.js'
import { portsOf, startRelays } from './support/relay.js'
import { inRounds, middle, nameOf, pairedRatio } from './support/rounds.js'
import { recordTarget } from './support/targets.js'
import { Worker } from './support/workers.js'

export const summary = `Redlock on 3 and 5 Redis servers, uncontended and with 8 waiters: ${USAGE}`

const TTL_MS = 10_000
const WAITERS = { processes: 2, each: 4, holdMs: 5, thinkMs: 20 }
type Ports = readonly [number, ...number[]]

export async function run(args: readonly string[]): Promise<void> {
  const options = redisOptions(args)
  const ids = options.ids.filter((id) => CONTESTANTS[id].isRedlock)
  for (const members of [3, 5]) await measure({ ...options, ids }, members)
}

/** Skips the handoffs if `options.waiters` is empty. */
export async function measure(options: RedisOptions, members: number): Promise<void> {
  const { ids, isQuick, rounds = isQuick ? 1 : 3 } = options
  const servers = await Promise.all(Array.from({ length: members }, () => redisServer()))
  const relays = await startRelays(servers, options.roundTripMs)
  const bench = new ThroughputBench(servers, options, { relays })
  try {
    await bench.warmUp()
    for (const inFlight of options.inFlight.filter((count) => count <= 256)) {
      const title = `quorum of ${members}, ${inFlight} in flight`
      const ratio = pairedRatio(await bench.measure(title, inFlight), 'holdfast', (each) => each.perSecond)
      if (members === 3 && inFlight === 256 && !options.roundTripMs)
        recordTarget(`${title}, × raw`, ratio, 'at least', 2.5)
    }
    const ports = portsOf(servers, relays)
    if (options.waiters.length > 0) await contended(ports, ids, rounds, isQuick ? 500 : 2_000)
  } finally {
    await bench.end()
    for (const relay of relays) relay.end()
    await Promise.all(servers.map((server) => server.end()))
  }
}

async function contended(ports: Ports, ids: readonly Id[], rounds: number, ms: number) {
  const waiters = WAITERS.processes * WAITERS.each
  const what = `${waiters} waiters in ${WAITERS.processes} processes, ${ports.length} servers`
  const results = await inRounds(rounds, ids, `handoff, ${what}`, (id) => handoff(ports, id, waiters, ms))
  const rows = [...results].map(([id, all]) => [
    nameOf(id),
    ...[
      middle(all, (each) => each.perSecond),
      middle(all, (each) => each.gapP50Ms),
      middle(all, (each) => each.gapP99Ms),
      Math.max(...all.map((each) => each.longestWaitMs)),
    ].map(formatNumber),
    `${Math.round(middle(all, (each) => each.most))} / ${Math.round(middle(all, (each) => each.fewest))}`,
  ])
  const { holdMs, thinkMs } = WAITERS
  console.log(`\nQuorum handoff: ${what}, held ${holdMs} ms, requested again ${thinkMs} ms later\n`)
  const head = ['acquisitions/s', 'gap p50 ms', 'gap p99 ms', 'longest wait ms', 'most / fewest grants']
  console.log(table(['', ...head], rows))
}

async function handoff(ports: Ports, id: Id, waiters: number, ms: number): Promise<HandoffStats> {
  const workers = Array.from({ length: WAITERS.processes }, () => new Worker(id, { ports, ttlMs: TTL_MS }))
  const { each, holdMs, thinkMs } = WAITERS
  try {
    const warm = { key: 'warm', waiters: each, holdMs: 0, thinkMs: 0, until: hostNow() + 1_000 }
    await Promise.all(workers.map((worker) => worker.run('contend', warm)))
    const from = hostNow() + 10 * thinkMs
    const params = { key: 'bench', waiters: each, holdMs, thinkMs, until: from + ms }
    const acquisitions = await Promise.all(workers.map((worker) => worker.run('contend', params)))
    const seen = summarizeHandoffs(acquisitions.flat(), waiters, from, from + ms)
    if (seen.overlaps > 0) console.log(`\n${nameOf(id)}: holders overlapped ${seen.overlaps} times`)
    return seen
  } finally {
    await Promise.all(workers.map((worker) => worker.end()))
  }
}
