/** Visits the schedules of one `Leases` instance in turn, so that their number does not raise the rate of requests. */
import type { Jobs } from '../core/jobs/history/jobs.js'
import type { Timer } from '../runtime/environment.js'

/** A visit reads the history, which is one request. */
const VISIT = { everyMs: 120_000, gapMs: 3_000 }
/** A confirmation is five more. Each schedule's share is longer than the gap, so that all get their turn. */
const CONFIRM = { everyMs: 600_000, gapMs: 15_000, shareMs: 20_000 }
/**
 * A test's clock passes through years. With it, a job that has one schedule is not confirmed, and a round takes this
 * share of the time that has passed since a schedule was added.
 */
const TEST_ROUND_SHARE = 1 / 40

export interface Member {
  visit(mayConfirm: boolean): void
  /** Whether the history had another schedule when it was last read. */
  hasRival(): boolean
}

const instances = new WeakMap<Jobs, HistoryPoller>()

export class HistoryPoller {
  readonly #jobs: Jobs
  /** The next to be visited comes first. */
  readonly #members = new Set<Member>()
  #timer: Timer | undefined
  #joinedAt = 0
  #confirmedAt = Number.NEGATIVE_INFINITY

  static of(jobs: Jobs): HistoryPoller {
    const poller = instances.get(jobs) ?? new HistoryPoller(jobs)
    instances.set(jobs, poller)
    return poller
  }

  private constructor(jobs: Jobs) {
    this.#jobs = jobs
  }

  /** The age at which a registration is confirmed again. */
  get confirmEveryMs(): number {
    return Math.max(CONFIRM.everyMs, CONFIRM.shareMs * this.#members.size)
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
    if (!this.#timer) this.#plan()
    return () => {
      this.#members.delete(member)
      if (this.#members.size > 0) return
      this.#timer?.cancel()
      this.#timer = undefined
    }
  }

  get #isResting(): boolean {
    return !!this.#jobs.clock.hasSteadyWall && ![...this.#members].some((member) => member.hasRival())
  }

  #plan(): void {
    const restMs = this.#isResting ? (this.#jobs.clock.now() - this.#joinedAt) * TEST_ROUND_SHARE : 0
    const everyMs = Math.max(VISIT.everyMs, restMs)
    this.#timer = this.#jobs.clock.timer(Math.max(Math.ceil(everyMs / this.#members.size), VISIT.gapMs), () => {
      const [member] = this.#members
      if (!member) return
      this.#members.delete(member)
      this.#members.add(member)
      this.#plan()
      member.visit(!this.#isResting)
    })
  }
}
