/** Makes the calls on free keys, and checks that the work gets done whenever no fault prevents it. */

import { formatDuration } from '../../../src/util/format-duration.js'
import type { Coordinator } from '../../torture/coordinator.js'
import { type Call, type CheckName, type Hold, type Span, workerName } from '../../torture/history.js'
import { delay, now } from '../../torture/time.js'
import { BUSY_KEY, BUSY_TTLS } from './application.js'
import { type Plan, planOf, timesOf } from './plan.js'
import { type Delay, missedTimeout } from './stalls.js'
import { ALL_WORKERS, missingTurns } from './turns.js'

/** A failure that a stalled machine could have caused. */
export interface Problem extends Delay {
  readonly check: CheckName | 'warnings' | 'limits'
  readonly message: string
}

const CLEAN_MS = 1_000
const MAX_BURST_MS = 100
/** An acquisition and a release, each with a retry, and a margin. */
const TIMEOUTS_PER_CALL = 6
/** The limit for a turn allows for bad luck. This much of it is usually enough. */
const HEALTHY_TURN_SHARE = 1 / 3

export class Progress {
  readonly problems: Problem[] = []
  readonly #calls: Call[] = []
  readonly #coordinator: Coordinator
  readonly #plan: Plan
  readonly #timeoutsMs: readonly number[]

  constructor(coordinator: Coordinator, plan: Plan) {
    this.#coordinator = coordinator
    this.#plan = plan
    this.#timeoutsMs = plan.clients.map((client) => timesOf(client).callTimeoutMs)
    const waitLimitMs = TIMEOUTS_PER_CALL * Math.max(...this.#timeoutsMs)
    coordinator.history.service = { recoveryMs: 0, waitLimitMs, calls: this.#calls, periods: [] }
  }

  async drive(signal: AbortSignal): Promise<void> {
    const { callsPerSecond, callers } = this.#plan
    for (let dueAt = now(); !signal.aborted; await delay(dueAt - now(), signal)) {
      this.#call(this.#calls.length % callers, `free-${this.#calls.length}`)
      dueAt = Math.max(dueAt, now() - MAX_BURST_MS) + 1_000 / callsPerSecond
    }
  }

  /** Waits until everything has worked for a moment. Returns whether that happened in time. */
  async settle(phase: string, limitMs: number): Promise<boolean> {
    const from = now()
    const obstacles = (lastMs = CLEAN_MS + 2 * Math.max(...this.#timeoutsMs)) => {
      const answered = this.#calls.findLast(({ endedAt }) => endedAt !== Infinity)?.at ?? from
      const recent = { from: Math.min(answered - CLEAN_MS, now() - lastMs), until: now() }
      const unsteady = ALL_WORKERS.filter((worker) => !this.#isSteady(worker))
      const missing = (message: string) => ({ check: 'progress' as const, from, until: now(), message })
      return [
        ...this.#failures(recent, ALL_WORKERS),
        ...unsteady.map((worker) => missing(`${workerName(worker)} did not get its own key`)),
      ]
    }
    await this.#coordinator.waitFor(() => now() > from + CLEAN_MS, Infinity)
    if (await this.#coordinator.waitFor(() => obstacles().length === 0, limitMs)) return true
    this.#report(`${formatDuration(Math.round(now() - from))} ${phase}`, obstacles(limitMs / 2))
    return false
  }

  /** Requires a lease since `from` for each workload, and for each worker wherever they take turns. */
  async expectTurns(phase: string, from: number, limitMs: number): Promise<void> {
    if (this.problems.some(({ check }) => check === 'turns')) return
    // A leader can stay in office throughout.
    const isWork = (hold: Hold) => hold.from > from || (hold.workload === 'election' && hold.until > now())
    const missing = () => missingTurns(this.#plan.workloads, this.#coordinator.history.holds.filter(isWork))
    if (await this.#coordinator.waitFor(() => missing().length === 0, from + limitMs - now())) return
    const delayMs = now() - from - HEALTHY_TURN_SHARE * limitMs
    const problems = missing().map((message) => ({ check: 'turns' as const, from, until: now(), delayMs, message }))
    this.#report(`${formatDuration(Math.round(now() - from))} ${phase}`, problems)
  }

  /** Makes these workers' applications saturate their pools. Their calls may then fail, but their leases must last. */
  async saturate(busy: readonly number[], limitMs: number): Promise<void> {
    const from = now()
    const calls = busy.map((worker) => this.#call(worker, BUSY_KEY))
    const isOver = () => calls.every(({ endedAt }) => endedAt !== Infinity)
    if (!(await this.#coordinator.waitFor(isOver, BUSY_TTLS * this.#plan.maxTtlMs + limitMs)))
      throw new Error("the application's queries did not end")
    const span = { from, until: now() }
    this.#report('while its application saturated the pool', this.#losses(span, busy))
    const others = ALL_WORKERS.filter((worker) => !busy.includes(worker))
    await this.expectHealthy('while only other pools were saturated', span, others)
  }

  /** Requires that the calls of these workers succeeded in the span, and that they lost no lease. */
  async expectHealthy(phase: string, span: Span, workers = ALL_WORKERS): Promise<void> {
    const calls = this.#calls.filter(({ at, worker }) => span.from <= at && at < span.until && workers.includes(worker))
    const isOver = ({ at, endedAt, worker }: Call) =>
      endedAt !== Infinity || now() > at + TIMEOUTS_PER_CALL * (this.#timeoutsMs[worker] as number)
    await this.#coordinator.waitFor(() => calls.every(isOver), Infinity)
    this.#report(phase, this.#failures(span, workers))
  }

  #call(worker: number, key: string): Call {
    const call = { worker, slot: undefined, at: now(), endedAt: Infinity, failure: 'there was no answer' }
    const id = this.#calls.push(call) - 1
    this.#coordinator.workers[worker]?.send({ type: 'call', id, key, slot: undefined })
    return call
  }

  #report(phase: string, problems: readonly Problem[]): void {
    this.problems.push(...problems.map((problem) => ({ ...problem, message: `${phase}: ${problem.message}` })))
  }

  /** Returns the failed calls and lost leases that lie wholly in the span. */
  #failures({ from, until }: Span, workers: readonly number[]): Problem[] {
    const calls = this.#calls.flatMap(({ worker, at, endedAt, failure }): Problem[] => {
      const timeoutMs = this.#timeoutsMs[worker] as number
      const isLate = Math.min(endedAt, now()) - at > TIMEOUTS_PER_CALL * timeoutMs
      const end = Math.min(endedAt, at + TIMEOUTS_PER_CALL * timeoutMs)
      if (!workers.includes(worker) || at < from || end > until || !(isLate || (failure && end === endedAt))) return []
      const message = `a call of ${workerName(worker)} on a free key failed: ${failure ?? 'it took too long'}`
      const delay = missedTimeout(isLate ? end - at : timeoutMs)
      // The backlog of an earlier stall can outlast it by a timeout or two.
      return [{ check: 'calls', from: at - 2 * timeoutMs, until: end, ...delay, message }]
    })
    return [...calls, ...this.#losses({ from, until }, workers)]
  }

  #losses(span: Span, workers: readonly number[]): Problem[] {
    return this.#coordinator.history.holds.flatMap(({ worker, key, state, until }) => {
      if (state !== 'lost' || !workers.includes(worker) || until < span.from || until >= span.until) return []
      const own = planOf(this.#plan, worker)
      const { validityMs, renewEveryMs, callTimeoutMs } = timesOf(own)
      const delayMs = validityMs - renewEveryMs - callTimeoutMs
      const message = `${workerName(worker)} lost "${key}"`
      return { check: 'holders', from: until - own.ttlMs, until, delayMs, message }
    })
  }

  /** A lease from before a fault may be about to expire, so a steady one has been granted or renewed just now. */
  #isSteady(worker: number): boolean {
    const { validityMs, renewEveryMs, callTimeoutMs } = timesOf(planOf(this.#plan, worker))
    const isFresh = ({ state, until }: Hold) =>
      state === 'open' && until > now() + validityMs - renewEveryMs - callTimeoutMs
    const { holds } = this.#coordinator.history
    return holds.some((hold) => hold.worker === worker && hold.key.startsWith('own') && isFresh(hold))
  }
}
