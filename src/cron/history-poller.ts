/** Visits the schedules of one `Leases` instance in turn, so that their number does not raise the rate of requests. */
import type { Jobs } from '../core/jobs/history/jobs.js'
import { sleepsWhenIdle, testClockPause, untilWake } from '../core/jobs/idle-poll.js'
import type { Timer } from '../runtime/environment.js'

/** A visit reads the history, which is one request. */
const VISIT = { everyMs: 120_000, gapMs: 3_000 }
/** A confirmation is five more. Each schedule's share is longer than the gap, so that all get their turn. */
const CONFIRM = { everyMs: 600_000, gapMs: 15_000, shareMs: 20_000 }

export interface Member {
  visit(mayConfirm: boolean): void
  /** Whether the history had another schedule when it was last read. */
  hasRival(): boolean
}

const instances = new WeakMap<Jobs, Map<number, HistoryPoller>>()

export class HistoryPoller {
  readonly #jobs: Jobs
  /** The `idlePollMs` of schedules that sleep, and otherwise 0. Each time that they wake, at most one is visited. */
  readonly #sleepMs: number
  /** The next to be visited comes first. */
  readonly #members = new Set<Member>()
  #timer: Timer | undefined
  #joinedAt = 0
  #confirmedAt = Number.NEGATIVE_INFINITY

  static of(jobs: Jobs, idlePollMs: number): HistoryPoller {
    const sleepMs = sleepsWhenIdle(idlePollMs) ? idlePollMs : 0
    const pollers = instances.get(jobs) ?? new Map<number, HistoryPoller>()
    const poller = pollers.get(sleepMs) ?? new HistoryPoller(jobs, sleepMs)
    instances.set(jobs, pollers.set(sleepMs, poller))
    return poller
  }

  private constructor(jobs: Jobs, sleepMs: number) {
    this.#jobs = jobs
    this.#sleepMs = sleepMs
  }

  /** The age at which a registration is confirmed again. */
  get confirmEveryMs(): number {
    return Math.max(CONFIRM.everyMs, (CONFIRM.shareMs + this.#sleepMs) * Math.max(this.#members.size, 1))
  }

  /** Returns whether a confirmation may be written now, and if so, counts it. */
  admitConfirmation(): boolean {
    const now = this.#jobs.clock.now()
    if (now < this.#confirmedAt + CONFIRM.gapMs) return false
    this.#confirmedAt = now
    return true
  }

  /** Returns a function that ends the visits. */
  join(member: Member): () => void {
    this.#members.add(member)
    this.#joinedAt = this.#jobs.clock.now()
    if (!this.#timer && Number.isFinite(this.#sleepMs)) this.#plan()
    return () => {
      this.#members.delete(member)
      if (this.#members.size > 0) return
      this.#timer?.cancel()
      this.#timer = undefined
    }
  }

  /** A test's clock passes through years. With it, a job that has one schedule is not confirmed. */
  get #isResting(): boolean {
    return !!this.#jobs.clock.hasSteadyWall && ![...this.#members].some((member) => member.hasRival())
  }

  #plan(): void {
    const { clock } = this.#jobs
    const everyMs = Math.max(VISIT.everyMs, this.#isResting ? testClockPause(clock, this.#joinedAt) : 0)
    const gapMs = Math.max(Math.ceil(everyMs / this.#members.size), VISIT.gapMs)
    this.#timer = clock.timer(this.#sleepMs > 0 ? untilWake(clock, this.#sleepMs, gapMs) : gapMs, () => {
      const [member] = this.#members
      if (!member) return
      this.#members.delete(member)
      this.#members.add(member)
      this.#plan()
      member.visit(!this.#isResting)
    })
  }
}
