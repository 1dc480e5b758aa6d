/** Measures and reports uncontended acquire and release on one server, a quorum or a Cluster. */

import { formatNumber, table } from '../../scripts/results/table.js'
import type { RedisServer } from '../../test/support/servers/redis.js'
import type { Id } from '../contestants/index.js'
import type { Cycles } from '../jobs/cycles.js'
import { serverCpuUs } from './redis-counters.js'
import type { RedisOptions } from './redis-options.js'
import { portsOf, type Relay } from './relay.js'
import { inRounds, middle, nameOf, type Results, ratioToBaseline } from './rounds.js'
import { Worker } from './workers.js'

const TTL_MS = 10_000

export interface Throughput extends Cycles {
  /** The CPU time of all servers per lease. */
  readonly serverCpuUs: number
  /** The share of a core that all relays used. */
  readonly relayLoad: number
}

interface Topology {
  readonly processes?: number
  readonly isCluster?: boolean
  /** One for each server, or none. */
  readonly relays?: readonly Relay[]
}

const sum = (values: readonly number[]): number => values.reduce((a, b) => a + b, 0)

export class ThroughputBench {
  readonly #servers: readonly RedisServer[]
  readonly #relays: readonly Relay[]
  readonly #options: RedisOptions
  readonly #workers: ReadonlyMap<Id, readonly Worker[]>

  constructor(
    servers: readonly RedisServer[],
    options: RedisOptions,
    { processes = 1, isCluster = false, relays = [] }: Topology = {},
  ) {
    const setup = { ports: portsOf(servers, relays), ttlMs: TTL_MS, isCluster }
    this.#servers = servers
    this.#relays = relays
    this.#options = options
    this.#workers = new Map(
      options.ids.map((id) => [id, Array.from({ length: processes }, () => new Worker(id, setup))]),
    )
  }

  get pids(): number[] {
    return [...this.#servers, ...[...this.#workers.values()].flat()].map(({ pid }) => pid)
  }

  /** Connects every worker and lets the JIT compiler finish. */
  async warmUp(): Promise<void> {
    for (const id of this.#options.ids) await this.#runOnce(id, 16, this.#options.isQuick ? 100 : 2_500)
  }

  /** Prints a table and returns the rounds. `inFlight` applies to each process. */
  async measure(title: string, inFlight: number, defaultRounds = 5): Promise<Results<Throughput>> {
    const { ids, isQuick, rounds = isQuick ? 1 : defaultRounds } = this.#options
    const results = await inRounds(rounds, ids, title, (id) => this.#runOnce(id, inFlight, isQuick ? 250 : 500))
    const hasRelay = this.#relays.length > 0
    const rows = [...results].map(([id, all]) => [
      nameOf(id),
      formatNumber(middle(all, (each) => each.perSecond)),
      ratioToBaseline(results, id, (each) => each.perSecond),
      ...(['p50Ms', 'p99Ms', 'cpuUs', 'serverCpuUs'] as const).map((name) =>
        formatNumber(middle(all, (each) => each[name])),
      ),
      formatNumber(middle(all, (each) => each.bytes / 1000)),
      ...(hasRelay ? [formatNumber(middle(all, (each) => each.relayLoad * 100))] : []),
    ])
    console.log(`\nAcquire and release, ${title}\n`)
    const head = ['leases/s', '× raw', 'p50 ms', 'p99 ms', 'client µs/lease', 'server µs/lease', 'allocated kB/lease']
    console.log(table(['', ...head, ...(hasRelay ? ['relay % of a core'] : [])], rows))
    return results
  }

  async end(): Promise<void> {
    await Promise.all([...this.#workers.values()].flat().map((worker) => worker.end()))
  }

  /** With several processes, throughput is their total and latency is that of the slowest. */
  async #runOnce(id: Id, inFlight: number, ms: number): Promise<Throughput> {
    const workers = this.#workers.get(id) ?? []
    const readServerCpu = async () => sum(await Promise.all(this.#servers.map(serverCpuUs)))
    const readRelayCpu = async () => sum(await Promise.all(this.#relays.map((relay) => relay.cpuUs())))
    const [before, relayBefore, startedAt] = [await readServerCpu(), await readRelayCpu(), performance.now()]
    // Processes that share cores need longer to warm up and to average out scheduling.
    const length = ms * Math.min(workers.length, 2)
    const params = { inFlight, warmMs: length / 4, ms: length }
    const all = await Promise.all(
      workers.map((worker, i) => worker.run('cycles', { ...params, firstLoop: i * inFlight })),
    )
    const [perSecond, total] = [sum(all.map((each) => each.perSecond)), sum(all.map((each) => each.total))]
    return {
      perSecond,
      total,
      p50Ms: Math.max(...all.map((each) => each.p50Ms)),
      p99Ms: Math.max(...all.map((each) => each.p99Ms)),
      cpuUs: sum(all.map((each) => each.cpuUs * each.perSecond)) / perSecond,
      bytes: sum(all.map((each) => each.bytes * each.perSecond)) / perSecond,
      relayLoad: ((await readRelayCpu()) - relayBefore) / 1000 / (performance.now() - startedAt),
      serverCpuUs: ((await readServerCpu()) - before) / total,
    }
  }
}
