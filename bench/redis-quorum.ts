import { type RedisServer, redisServer } from '../test/support/servers/redis.js'
import { CONTESTANTS, type Id } from './contestants/index.js'
import type { Cycles } from './jobs/cycles.js'
import { type HandoffStats, summarizeHandoffs } from './support/handoffs.js'
import { hostNow } from './support/host-clock.js'
import { redisOptions, USAGE } from './support/redis-options.js'
import { inRounds, middle, nameOf, ratioToBaseline } from './support/rounds.js'
import { formatNumber, table } from './support/table.js'
import { Worker } from './support/workers.js'

export const summary = `Redlock on 3 and 5 Redis servers, uncontended and with 8 waiters: ${USAGE}`

const TTL_MS = 10_000
const WAITERS = { processes: 2, each: 4, holdMs: 5, thinkMs: 20 }
type Ports = readonly [number, ...number[]]

export async function run(args: readonly string[]): Promise<void> {
  const options = redisOptions(args)
  const ids = options.ids.filter((id) => CONTESTANTS[id].isRedlock)
  const inFlight = options.inFlight.filter((count) => count <= 256)
  const rounds = options.rounds ?? (options.isQuick ? 1 : 5)
  const servers: RedisServer[] = await Promise.all(Array.from({ length: 5 }, () => redisServer()))
  const ports = servers.map(({ port }) => port) as unknown as Ports
  try {
    for (const count of [3, 5]) {
      const members = ports.slice(0, count) as unknown as Ports
      await uncontended(members, ids, inFlight, rounds, options.isQuick ? 250 : 600)
      await contended(members, ids, Math.min(rounds, 3), options.isQuick ? 500 : 2_000)
    }
  } finally {
    await Promise.all(servers.map((server) => server.end()))
  }
}

async function uncontended(ports: Ports, ids: readonly Id[], counts: readonly number[], rounds: number, ms: number) {
  const workers = new Map(ids.map((id) => [id, new Worker(id, { ports, ttlMs: TTL_MS })]))
  const runCycles = (id: Id, inFlight: number, length: number): Promise<Cycles> => {
    const worker = workers.get(id)
    if (!worker) throw new Error(`${id} has no process`)
    return worker.run('cycles', { inFlight, warmMs: length / 4, ms: length })
  }
  try {
    // Connect and warm up every worker before measuring.
    for (const id of ids) await runCycles(id, 16, ms)
    for (const inFlight of counts) {
      const what = `${inFlight} at once, ${ports.length} servers`
      const results = await inRounds(rounds, ids, `acquire and release, ${what}`, (id) => runCycles(id, inFlight, ms))
      const rows = ids.map((id) => {
        const of = results.get(id) ?? []
        const figures = [(each: Cycles) => each.p50Ms, (each: Cycles) => each.p99Ms, (each: Cycles) => each.cpuUs].map(
          (figureOf) => formatNumber(middle(of, figureOf)),
        )
        const perSecond = (each: Cycles) => each.perSecond
        return [nameOf(id), formatNumber(middle(of, perSecond)), ratioToBaseline(results, id, perSecond), ...figures]
      })
      console.log(`\nAcquire and release over a quorum, ${what}\n`)
      console.log(table(['', 'leases/s', '× raw', 'p50 ms', 'p99 ms', 'client CPU µs/lease'], rows))
    }
  } finally {
    await Promise.all([...workers.values()].map((worker) => worker.end()))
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
