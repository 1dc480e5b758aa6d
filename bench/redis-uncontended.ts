import { redisServer } from '../test/support/servers/redis.js'
import type { Id } from './contestants/index.js'
import type { Cycles } from './jobs/cycles.js'
import { medianOf } from './support/median.js'
import { pin } from './support/pinned.js'
import { type RedisOptions, redisOptions, USAGE } from './support/redis-options.js'
import { inRounds, interval, middle, nameOf, type Results, ratioToBaseline } from './support/rounds.js'
import { formatNumber, table } from './support/table.js'
import { Worker } from './support/workers.js'

export const summary = `uncontended acquire and release, on one Redis server: ${USAGE}`

const TTL_MS = 10_000
/** The target latency at concurrency 1, relative to raw ioredis. */
const GOAL_RATIO = 1.1

export async function run(args: readonly string[]): Promise<void> {
  const options = redisOptions(args)
  const server = await redisServer()
  const workers = new Map(options.ids.map((id) => [id, new Worker(id, { ports: [server.port], ttlMs: TTL_MS })]))
  const pids = [server.pid, ...[...workers.values()].map((worker) => worker.pid)]
  try {
    // Connect and warm up every worker before measuring.
    for (const worker of workers.values())
      await worker.run('cycles', { inFlight: 16, warmMs: 0, ms: options.isQuick ? 100 : 500 })
    for (const inFlight of options.inFlight) {
      if (inFlight > 1) report(`${inFlight} at once`, await measure(workers, inFlight, options))
      else await measureSequential(workers, pids, options)
    }
  } finally {
    await Promise.all([...workers.values()].map((worker) => worker.end()))
    await server.end()
  }
}

/**
 * Measures concurrency 1 twice. On two cores, the latency is dominated by waking an idle core, which varies threefold.
 * With client and server pinned to one core, it reflects their combined work.
 */
async function measureSequential(
  workers: Map<Id, Worker>,
  pids: readonly number[],
  options: RedisOptions,
): Promise<void> {
  const free = await measure(workers, 1, options)
  report('one at a time', free)
  const isMet = checkGoal('one at a time', free)
  if (!isMet && !options.isQuick) process.exitCode = 1
  if (!pin(pids, 'one core')) return console.error('taskset failed; skipping the single-core measurement')
  const pinned = await measure(workers, 1, options)
  pin(pids, 'all cores')
  report('one at a time, client and server on one core', pinned)
  checkGoal('on one core', pinned)
}

/** Prints and returns whether the goal was met. Returns `true` if either contestant was not measured. */
function checkGoal(where: string, results: Results<Cycles>): boolean {
  const [raw, ours] = [results.get('raw'), results.get('holdfast')]
  if (!raw || !ours) return true
  const times = (of: (each: Cycles) => number) =>
    medianOf(ours.map((each, round) => of(each) / of(raw[round] as Cycles)))
  const typical = times((each) => each.p50Ms)
  const whole = times((each) => 1 / each.perSecond)
  const isMet = typical.median <= GOAL_RATIO
  console.log(`\ngoal: ${where}, a lease takes at most ${GOAL_RATIO} × raw ioredis`)
  console.log(`p50 takes × ${interval(typical)}, the mean × ${interval(whole)}; goal met: ${isMet ? 'yes' : 'no'}`)
  return isMet
}

function measure(workers: Map<Id, Worker>, inFlight: number, options: RedisOptions): Promise<Results<Cycles>> {
  const ms = options.isQuick ? 250 : inFlight === 1 ? 1000 : 600
  const params = { inFlight, warmMs: ms / 4, ms }
  const rounds = options.rounds ?? (options.isQuick ? 1 : 5)
  return inRounds(rounds, options.ids, `acquire and release, ${inFlight} at once`, async (id) => {
    const worker = workers.get(id)
    if (!worker) throw new Error(`${id} has no process`)
    return worker.run('cycles', params)
  })
}

function report(title: string, results: Results<Cycles>): void {
  const rows = [...results].map(([id, rounds]) => [
    nameOf(id),
    formatNumber(middle(rounds, (each) => each.perSecond)),
    ratioToBaseline(results, id, (each) => each.perSecond),
    formatNumber(middle(rounds, (each) => each.p50Ms)),
    formatNumber(middle(rounds, (each) => each.p99Ms)),
    formatNumber(middle(rounds, (each) => each.cpuUs)),
  ])
  console.log(`\nAcquire and release, ${title}\n`)
  console.log(table(['', 'leases/s', '× raw', 'p50 ms', 'p99 ms', 'client CPU µs/lease'], rows))
}
