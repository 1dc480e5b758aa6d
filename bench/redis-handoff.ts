import { setTimeout as sleep } from 'node:timers/promises'
import { formatNumber, table } from '../scripts/results/table.js'
import { type RedisServer, redisServer } from '../test/support/servers/redis.js'
import { CONTESTANTS, type Id } from './contestants/index.js'
import { type HandoffStats, summarizeHandoffs } from './support/handoffs.js'
import { hostNow } from './support/host-clock.js'
import { commandCounts, executed } from './support/redis-counters.js'
import { type RedisOptions, redisOptions, USAGE } from './support/redis-options.js'
import { portsOf, startRelays } from './support/relay.js'
import { inRounds, middle, nameOf, pairedRatio, type Results } from './support/rounds.js'
import { recordTarget } from './support/targets.js'
import { Worker } from './support/workers.js'

export const summary = `handoffs of one key between waiters in several processes, on one Redis server: ${USAGE}`

const TTL_MS = 10_000
const HOLD_MS = 5
const THINK_MS = 20
const WARM_MS = 2_000

interface Handoff extends HandoffStats {
  readonly sent: number
  readonly executed: number
}

export const run = (args: readonly string[]): Promise<void> => measure(redisOptions(args))

export async function measure({ ids, waiters, isQuick, ...options }: RedisOptions): Promise<void> {
  const server = await redisServer()
  const relays = await startRelays([server], options.roundTripMs)
  const [port] = portsOf([server], relays)
  try {
    for (const count of waiters) {
      const rounds = options.rounds ?? (isQuick ? 1 : 3)
      const processes = count <= 8 ? 2 : 4
      const what = `${count} waiters in ${processes} processes`
      const once = (id: Id) => handoff(server, port, id, { waiters: count, processes, ms: isQuick ? 500 : 2000 })
      const results = await inRounds(rounds, ids, `handoff, ${what}`, once)
      report(what, results)
      const gap = pairedRatio(results, 'holdfast', (each) => each.gapP50Ms, 'raw-queue')
      if (!options.roundTripMs) recordTarget(`handoff gap, ${count} waiters, × raw queue`, gap, 'at most', 1.2)
    }
  } finally {
    for (const relay of relays) relay.end()
    await server.end()
  }
}

async function handoff(
  server: RedisServer,
  port: number,
  id: Id,
  { waiters, processes, ms }: { readonly waiters: number; readonly processes: number; readonly ms: number },
): Promise<Handoff> {
  const workers = Array.from({ length: processes }, () => new Worker(id, { ports: [port], ttlMs: TTL_MS }))
  try {
    // Warm up with thousands of handoffs. JIT compilation takes seconds on two cores.
    const warm = { key: 'warm', waiters: waiters / processes, holdMs: 0, thinkMs: 0, until: hostNow() + WARM_MS }
    await Promise.all(workers.map((worker) => worker.run('contend', warm)))
    // Start measuring after every waiter has made its first request.
    const from = hostNow() + 10 * THINK_MS
    const until = from + ms
    const params = { ...warm, key: 'bench', holdMs: HOLD_MS, thinkMs: THINK_MS, until }
    const acquisitions = workers.map((worker) => worker.run('contend', params))
    await sleep(from - hostNow())
    const before = await commandCounts(server)
    await sleep(until - hostNow())
    const after = await commandCounts(server)
    const seen = summarizeHandoffs((await Promise.all(acquisitions)).flat(), waiters, from, until)
    const { sent, all } = executed(before, after, CONTESTANTS[id].sends)
    if (seen.overlaps > 0) console.log(`\n${nameOf(id)}: holders overlapped ${seen.overlaps} times`)
    return { ...seen, sent: sent / seen.acquisitions, executed: all / seen.acquisitions }
  } finally {
    await Promise.all(workers.map((worker) => worker.end()))
  }
}

function report(what: string, results: Results<Handoff>): void {
  const rows = [...results].map(([id, rounds]) => [
    nameOf(id),
    ...[
      middle(rounds, (each) => each.perSecond),
      middle(rounds, (each) => each.gapP50Ms),
      middle(rounds, (each) => each.gapP99Ms),
      Math.max(...rounds.map((each) => each.longestWaitMs)),
    ].map(formatNumber),
    `${Math.round(middle(rounds, (each) => each.most))} / ${Math.round(middle(rounds, (each) => each.fewest))}`,
    `${Math.max(...rounds.map((each) => each.starved))}`,
    formatNumber(middle(rounds, (each) => each.sent)),
    formatNumber(middle(rounds, (each) => each.executed)),
  ])
  console.log(`\nHandoff: ${what}, one key held ${HOLD_MS} ms, requested again ${THINK_MS} ms later\n`)
  const head = ['acquisitions/s', 'gap p50 ms', 'gap p99 ms', 'longest wait ms', 'most / fewest grants', 'starved']
  console.log(table(['', ...head, 'commands/acquisition', 'including scripts'], rows))
}
