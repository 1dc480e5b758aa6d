/** What a round must also get right until its first disturbance: warnings, and the limits of a hold. */
import { conflicts, type Hold, workerName } from '../../torture/history.js'
import { type Plan, planOf, ROUNDS_PER_SITE, timesOf, type WorkerPlan } from './plan.js'
import type { Problem } from './progress.js'
import { missedTimeout } from './stalls.js'

export interface Warning {
  readonly worker: number
  readonly at: number
  readonly code: string
  readonly message: string
}

/** The warnings that a configuration explains. */
const EXPLAINED: Readonly<Record<string, (plan: WorkerPlan, isStarting: boolean) => boolean>> = {
  // The servers have just been launched, or the previous round has restarted them.
  HOLDFAST_RESTART_GRACE: (_, isStarting) => isStarting,
  // The previous round on these servers drew other parameters.
  HOLDFAST_CONFIG_MISMATCH: ({ round }) => round % ROUNDS_PER_SITE > 0,
  // A renewal can wait for another statement, and take two round trips itself. Processing adds a little to those four.
  HOLDFAST_SLOW_HEARTBEAT: ({ latencyMs, ttlMs }) => 4 * latencyMs >= ttlMs / 10,
  // A call can draw a TTL that is a little shorter than its client's, which can be one second.
  HOLDFAST_SHORT_TTL: ({ calls, ttlMs }) => Number(calls.ttlMs ?? ttlMs) < 1_000,
  // Two callers of one process share these keys, and some holds outlast a TTL.
  HOLDFAST_SELF_DEADLOCK: ({ workloads }) => workloads.includes('keys'),
  // With skewed clocks, the `once` workload passes `everyMs`, and calls at any point of a period.
  HOLDFAST_EARLY_CALL: ({ workloads, clockSkewsMs }) => workloads.includes('once') && clockSkewsMs !== undefined,
}

/** The warnings that a stall can cause. */
const TIMED = [
  ...['SLOW_HEARTBEAT', 'LONG_PAUSE', 'SELF_DEADLOCK', 'STORE_FAILING', 'STORE_UNREACHABLE', 'POOL_EXHAUSTED'],
  ...['ROW_LOCKED', 'ELECTION_RETRY', 'SCHEDULE_RETRY', 'SCHEDULE_MISSED', 'HISTORY', 'PAUSE_UNKNOWN'],
].map((name) => `HOLDFAST_${name}`)

export function unexplainedWarnings(plan: Plan, warnings: readonly Warning[], settledAt: number): Problem[] {
  return warnings.flatMap(({ worker, at, code, message }) => {
    const own = planOf(plan, worker)
    if (own.release || EXPLAINED[code]?.(own, at < settledAt)) return []
    const timeoutMs = Math.min(timesOf(own).callTimeoutMs, own.ttlMs / 10)
    // A percentile remembers every earlier heartbeat.
    const from = code === 'HOLDFAST_SLOW_HEARTBEAT' ? 0 : at - 2 * own.ttlMs
    const delay = TIMED.includes(code) ? missedTimeout(timeoutMs) : { delayMs: Infinity }
    return { check: 'warnings', from, until: at, ...delay, message: `${workerName(worker)} got ${code}: ${message}` }
  })
}

export interface HoldLimits {
  readonly minHoldMs?: number | undefined
  readonly maxHoldMs?: number | undefined
}

/** The time between a grant on the server and the start of the work. */
const START = { baseMs: 100, roundTrips: 4 }

/** The same rules apply to plain leases, groups, permits, readers and writers. */
export function brokenLimits(plan: Plan, holds: readonly (Hold & HoldLimits)[]): Problem[] {
  return holds.flatMap((hold) => {
    const { worker, key, from, until, minHoldMs = 0, maxHoldMs = Infinity } = hold
    const { latencyMs, release } = planOf(plan, worker)
    if (release || hold.state !== 'released') return []
    const problem = (delayMs: number, what: string): Problem[] => {
      const message = `${workerName(worker)} held "${key}" ${what}`
      return delayMs > 0 ? [{ check: 'limits', from: from - minHoldMs, until, delayMs, message }] : []
    }
    const next = minHoldMs > 0 ? holds.find((each) => each.from > from && conflicts(each, hold)) : undefined
    const [keptMs, heldMs] = [Math.round((next?.from ?? Infinity) - from), Math.round(until - from)]
    const earlyMs = minHoldMs - keptMs - START.baseMs - START.roundTrips * latencyMs
    return [
      ...problem(earlyMs, `with minHoldMs ${minHoldMs}, but the next holder started after ${keptMs} ms`),
      ...problem(heldMs - maxHoldMs - START.baseMs, `for ${heldMs} ms, although maxHoldMs is ${maxHoldMs}`),
    ]
  })
}
