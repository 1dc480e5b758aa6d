/** Makes the calls on free keys, and checks that the work gets done whenever no fault prevents it. */
import type { Coordinator } from '../../../src/torture/coordinator.js'
import { type Call, type CheckName, type Hold, type Span, WORKERS, workerName } from '../../../src/torture/history.js'
import { delay, now } from '../../../src/torture/time.js'
import { formatDuration } from '../../../src/util/format-duration.js'
import { type Plan, timesOf } from './plan.js'

/** A failure of progress, with the period in which a stalled machine could have caused it. */
export interface Problem extends Span {
  readonly check: CheckName
  readonly message: string
}

const CLEAN_MS = 1_000
const MAX_BURST_MS = 100
const ALL_WORKERS = Array.from({ length: WORKERS }, (_, index) => index)

export class Progress {
  readonly problems: Problem[] = []
  readonly #calls: Call[] = []
  readonly #coordinator: Coordinator
  readonly #plan: Plan
  /** An acquisition and a release, each with a retry, and a margin. */
  readonly #callLimitMs: number

  constructor(coordinator: Coordinator, plan: Plan) {
    this.#coordinator = coordinator
    this.#plan = plan
    this.#callLimitMs = 6 * timesOf(plan).callTimeoutMs
    coordinator.history.service = { recoveryMs: 0, waitLimitMs: this.#callLimitMs, calls: this.#calls, periods: [] }
  }

  async drive(signal: AbortSignal): Promise<void> {
    const { callsPerSecond, callers } = this.#plan
    for (let dueAt = now(); !signal.aborted; await delay(dueAt - now(), signal)) {
      const id = this.#calls.length
      const worker = id % callers
      this.#calls.push({ worker, slot: undefined, at: now(), endedAt: Infinity, failure: 'there was no answer' })
      this.#coordinator.workers[worker]?.send({ type: 'call', id, key: `free-${id}`, slot: undefined })
      dueAt = Math.max(dueAt, now() - MAX_BURST_MS) + 1_000 / callsPerSecond
    }
  }

  /** Waits until everything has worked for a moment. Returns whether that happened in time. */
  async settle(phase: string, limitMs: number): Promise<boolean> {
    const from = now()
    const obstacles = (lastMs = CLEAN_MS + this.#callLimitMs / 3) => {
      const answered = this.#calls.findLast(({ endedAt }) => endedAt !== Infinity)?.at ?? from
      const recent = { from: Math.min(answered - CLEAN_MS, now() - lastMs), until: now() }
      const unsteady = ALL_WORKERS.filter((worker) => !this.#isSteady(worker))
      const missing = (message: string) => ({ check: 'progress' as const, from, until: now(), message })
      return [
        ...this.#failures(recent, ALL_WORKERS),
        ...unsteady.map((worker) => missing(`${workerName(worker)} did not get its own key`)),
        ...this.#idle(from).map((name) => missing(`the ${name} workload got no lease`)),
      ]
    }
    await this.#coordinator.waitFor(() => now() > from + CLEAN_MS, Infinity)
    if (await this.#coordinator.waitFor(() => obstacles().length === 0, limitMs)) return true
    this.#report(`${formatDuration(Math.round(now() - from))} ${phase}`, obstacles(limitMs / 2))
    return false
  }

  /** Requires that the calls of these workers succeeded in the span, and that they lost no lease. */
  async expectHealthy(phase: string, span: Span, workers = ALL_WORKERS): Promise<void> {
    const calls = this.#calls.filter(({ at, worker }) => span.from <= at && at < span.until && workers.includes(worker))
    const isOver = ({ at, endedAt }: Call) => endedAt !== Infinity || now() > at + this.#callLimitMs
    await this.#coordinator.waitFor(() => calls.every(isOver), Infinity)
    this.#report(phase, this.#failures(span, workers))
  }

  #report(phase: string, problems: readonly Problem[]): void {
    this.problems.push(...problems.map((problem) => ({ ...problem, message: `${phase}: ${problem.message}` })))
  }

  /** Returns the failed calls and lost leases that lie wholly in the span. */
  #failures({ from, until }: Span, workers: readonly number[]): Problem[] {
    const { ttlMs } = this.#plan
    const calls = this.#calls.flatMap(({ worker, at, endedAt, failure }): Problem[] => {
      const isLate = Math.min(endedAt, now()) - at > this.#callLimitMs
      const end = Math.min(endedAt, at + this.#callLimitMs)
      if (!workers.includes(worker) || at < from || end > until || !(isLate || (failure && end === endedAt))) return []
      const message = `a call of ${workerName(worker)} on a free key failed: ${failure ?? 'it took too long'}`
      // The backlog of an earlier stall can outlast it by a timeout or two.
      return [{ check: 'calls', from: at - this.#callLimitMs / 3, until: end, message }]
    })
    const losses = this.#coordinator.history.holds.flatMap(({ worker, key, state, until: at }): Problem[] =>
      state === 'lost' && workers.includes(worker) && from <= at && at < until
        ? [{ check: 'holders', from: at - ttlMs, until: at, message: `${workerName(worker)} lost "${key}"` }]
        : [],
    )
    return [...calls, ...losses]
  }

  /** A lease from before a fault may be about to expire, so a steady one has been granted or renewed just now. */
  #isSteady(worker: number): boolean {
    const { validityMs, renewEveryMs, callTimeoutMs } = timesOf(this.#plan)
    const isFresh = ({ state, until }: Hold) =>
      state === 'open' && until > now() + validityMs - renewEveryMs - callTimeoutMs
    const { holds } = this.#coordinator.history
    return holds.some((hold) => hold.worker === worker && hold.key.startsWith('own') && isFresh(hold))
  }

  /** The keys of a workload begin with its name. A leader can stay in office throughout. */
  #idle(from: number): string[] {
    const isWork = (hold: Hold) => hold.from > from || (hold.workload === 'election' && hold.until > now())
    const holds = this.#coordinator.history.holds.filter(isWork)
    return this.#plan.workloads.flatMap((name) => {
      const own = holds.filter(({ key }) => key.startsWith(name))
      if (name !== 'read-write') return own.length > 0 ? [] : [name]
      return ['read', 'write'].filter((side) => !own.some(({ isShared }) => !!isShared === (side === 'read')))
    })
  }
}
