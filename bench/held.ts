/**
 * Measures leases that are held for 100 ms or 1 s. It takes under five minutes, and needs Linux. `--only redis` or
 * `--only postgres` selects one server.
 *
 * On Redis, it compares holdfast with redlock 5 and redis-semaphore. On PostgreSQL, it compares the table, opened with
 * `connect()`, with two contestants of `postgres`: advisory locks, and a naive table. Both prepare their statements,
 * and neither renews a lock. The naive table has no token, polls every 5 ms, and deletes expired rows once a second.
 *
 * Each caller takes a new key, holds it for 0.5 to 1.5 times the stated time, and repeats. holdfast's callers use
 * `run()`, and redlock's use `using()`. The hold limits the rate, so the contestants differ mainly in CPU time and
 * bytes. No lease lasts long enough to be renewed; `redis-holding` measures renewals.
 *
 * On PostgreSQL, the benchmark also measures one lease at a time, and one key that three processes want. For other
 * numbers of callers in one process, on the application's own pool, use `npm run bench -- postgres --only contention`.
 *
 * Each contestant has its own server on loopback. The server's CPU time includes PostgreSQL's background processes, and
 * the client's includes the callers' timers. Bytes are counted on the client's sockets, in both directions. The run
 * fails if a caller gets no lease, if a lease ends before its work, or if two callers hold one key at once. To check
 * the last on Redis too, every contestant's warm-up includes a busy key.
 */
import assert from 'node:assert/strict'
import { loadavg } from 'node:os'
import { parseArgs } from 'node:util'
import { formatNumber, table } from '../scripts/results/table.js'
import { postgresServer } from '../test/support/servers/postgres.js'
import { redisServer } from '../test/support/servers/redis.js'
import { ALL_CONTESTANTS, type AnyId } from './contestants/index.js'
import { type HeldStats, summarizeHeld } from './support/held-leases.js'
import { installPeers } from './support/peers.js'
import { countCpuWithChildren } from './support/process-cpu.js'
import { serverCpuUs } from './support/redis-counters.js'
import { inRounds, middle, nameOf, type Results, ratioToBaseline } from './support/rounds.js'
import { Worker } from './support/workers.js'

export const summary =
  'leases that are held for 100 ms and 1 s, on Redis and PostgreSQL: ' +
  '[--quick] [--rounds N] [--only redis,postgres] [--against CHECKOUT]'

const TTL_MS = 10_000
/** A busy key is wanted by several processes, because holdfast queues the callers of one process in memory. */
const PROCESSES = 3

interface Scenario {
  /** The number of callers in each process. */
  readonly callers: number
  readonly holdMs: number
  readonly ms: number
  readonly isOneKey?: boolean
}

interface Server {
  readonly port: number
  /** Starts counting. The returned function gives the microseconds used since. */
  countCpu(): Promise<() => number | Promise<number>>
  end(): Promise<void>
}

interface Part {
  readonly name: string
  readonly peers: readonly AnyId[]
  readonly ours: AnyId
  readonly against?: string
  readonly scenarios: readonly Scenario[]
  start(): Promise<Server>
}

/** One contestant's own server and processes. */
interface Site {
  readonly server: Server
  readonly workers: readonly Worker[]
}

interface Sample extends HeldStats {
  readonly clientUs: number
  readonly serverUs: number
  readonly bytes: number
}

const PARTS: Readonly<Record<string, Part>> = {
  redis: {
    name: 'Redis',
    peers: ['redlock-5', 'redis-semaphore'],
    ours: 'holdfast',
    scenarios: [
      { callers: 500, holdMs: 100, ms: 1_000 },
      { callers: 500, holdMs: 1_000, ms: 2_000 },
    ],
    async start() {
      installPeers()
      const server = await redisServer()
      async function countCpu() {
        const before = await serverCpuUs(server)
        return async () => (await serverCpuUs(server)) - before
      }
      return { port: server.port, countCpu, end: () => server.end() }
    },
  },
  postgres: {
    name: 'PostgreSQL',
    peers: ['postgres-naive', 'postgres-raw'],
    ours: 'postgres-connect',
    // Each advisory lock needs a connection, so there are fewer callers than its pool has connections.
    scenarios: [
      { callers: 50, holdMs: 100, ms: 1_000 },
      { callers: 50, holdMs: 1_000, ms: 2_000 },
      { callers: 1, holdMs: 100, ms: 1_500 },
      { callers: 1, holdMs: 0, ms: 750 },
      { callers: 3, holdMs: 100, ms: 1_000, isOneKey: true },
      { callers: 10, holdMs: 5, ms: 750, isOneKey: true },
    ],
    async start() {
      const server = await postgresServer()
      return { port: server.port, countCpu: async () => countCpuWithChildren(server.pid), end: () => server.end() }
    },
  },
}

export async function run(args: readonly string[]): Promise<void> {
  const names = Object.keys(PARTS)
  const { values } = parseArgs({
    args: [...args],
    options: {
      quick: { type: 'boolean', default: false },
      rounds: { type: 'string' },
      against: { type: 'string' },
      only: { type: 'string', default: names.join(',') },
    },
  })
  const rounds = values.rounds === undefined ? (values.quick ? 1 : 5) : Number(values.rounds)
  if (!Number.isInteger(rounds) || rounds < 1)
    throw new Error(`--rounds must be a positive integer, but got ${values.rounds}`)
  const parts = values.only.split(',').map((name) => {
    if (names.includes(name)) return PARTS[name] as Part
    throw new Error(`--only must name some of ${names.join(', ')}, but got ${JSON.stringify(name)}`)
  })
  console.log('Compare figures only within one run. CPU time and bytes are for one lease.')
  const { against } = values
  if (against && values.only !== 'postgres') throw new Error('--against needs --only postgres')
  for (const part of parts)
    await measure(
      against ? { ...part, peers: ['postgres-connect-other'], against } : part,
      rounds,
      values.quick ? 0.1 : 1,
    )
  console.log(`\nLoad average at the end: ${loadavg()[0]?.toFixed(1)}`)
}

/** `scale` shortens the turns, but not the holds. */
async function measure(part: Part, rounds: number, scale: number): Promise<void> {
  const { name, scenarios, start } = part
  const compared = [...part.peers, part.ours]
  const sites = new Map<AnyId, Site>()
  console.log(`\n${name}\n`)
  try {
    for (const id of compared) {
      console.log(`- ${nameOf(id)}: ${ALL_CONTESTANTS[id].note}`)
      const server = await start()
      const workers: Worker[] = []
      sites.set(id, { server, workers })
      // One at a time, because concurrent CREATE TABLE IF NOT EXISTS statements can fail.
      while (workers.length < PROCESSES) {
        const worker = new Worker(id, { ports: [server.port], ttlMs: TTL_MS, against: part.against })
        workers.push(worker)
        await worker.run('occupy', { callers: 1, holdMs: 0, ms: 0 })
      }
      await turn(id, { server, workers }, { callers: 50, holdMs: 2, ms: 2_000 * scale })
      // This also shows that a contestant excludes other processes, if none of its scenarios has a busy key.
      await turn(id, { server, workers }, { callers: 2, holdMs: 2, ms: 750 * scale, isOneKey: true })
    }
    for (const scenario of scenarios) {
      const title = `${name}: ${describe(scenario)}`
      const results = await inRounds(rounds, compared, title, (id) =>
        turn(id, sites.get(id) as Site, { ...scenario, ms: scenario.ms * scale }),
      )
      report(title, results, part)
    }
  } finally {
    for (const { server, workers } of sites.values()) {
      await Promise.all(workers.map((worker) => worker.end()))
      await server.end()
    }
  }
}

async function turn(id: AnyId, site: Site, { callers, holdMs, ms, isOneKey = false }: Scenario): Promise<Sample> {
  const workers = isOneKey ? site.workers : site.workers.slice(0, 1)
  // A pool may have closed its idle connections during the other contestants' turns.
  await Promise.all(workers.map((worker) => worker.run('occupy', { callers, holdMs: 20, ms: 40 })))
  const serverUs = await site.server.countCpu()
  const params = { callers, holdMs, ms, ...(isOneKey && { key: 'busy' }) }
  const all = await Promise.all(workers.map((worker) => worker.run('occupy', params)))
  const totals = {
    serverUs: await serverUs(),
    clientUs: all.reduce((total, each) => total + each.cpuUs, 0),
    bytes: all.reduce((total, each) => total + each.bytes, 0),
  }
  assert.ok(totals.serverUs > 0 && totals.bytes > 0, `${nameOf(id)}: no work on the server was measured`)
  const leases = all.flatMap((each) => each.leases)
  try {
    return {
      ...summarizeHeld(leases, { callers: callers * workers.length, holdMs, isOneKey }),
      clientUs: totals.clientUs / leases.length,
      serverUs: totals.serverUs / leases.length,
      bytes: totals.bytes / leases.length,
    }
  } catch (cause) {
    throw new Error(`${nameOf(id)}: ${(cause as Error).message}`, { cause })
  }
}

function describe({ callers, holdMs, isOneKey }: Scenario): string {
  const hold = holdMs === 0 ? 'released at once' : `held for ${formatMs(holdMs)}`
  if (isOneKey) return `one key, ${PROCESSES} processes with ${callers} callers each, ${hold}`
  return `${callers === 1 ? 'one lease at a time' : `${callers} callers`}, ${hold}`
}

const formatMs = (ms: number): string => (ms < 1_000 ? `${ms} ms` : `${ms / 1_000} s`)

function report(title: string, results: Results<Sample>, { peers, ours }: Part): void {
  const measures = ['perSecond', 'clientUs', 'serverUs', 'bytes'] as const
  const figures = [...results].map(([id, all]) => [
    nameOf(id),
    ...measures.map((name) => formatNumber(middle(all, (each) => each[name]))),
    formatNumber(Math.max(...all.map((each) => each.longestWaitMs))),
  ])
  const ratios = peers.map((peer) => [
    `${nameOf(ours)} ÷ ${nameOf(peer)}`,
    ...measures.map((name) => ratioToBaseline(results, ours, (each) => each[name], peer)),
  ])
  console.log(`\n${title}\n`)
  console.log(table(['', 'leases/s', 'client CPU µs', 'server CPU µs', 'bytes', 'longest wait ms'], figures))
  console.log(`\n${table(['', 'leases/s', 'client CPU', 'server CPU', 'bytes'], ratios)}`)
}
