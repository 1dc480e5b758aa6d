/** Visits the schedules of one `Leases` instance in turn, so that their number does not raise the rate of requests. */

import type { Clock } from '../../runtime/environment.js'
import type { Cancellation } from '../../store.js'
import { testClockPause, untilWake } from '../idle-poll.js'
import { Alarm } from '../tasks.js'

/** A visit reads the history, which is one request. */
export const VISIT = { everyMs: 120_000, gapMs: 3_000 }
/** A confirmation is five more. Each schedule's share is longer than the gap, so that all get their turn. */
const CONFIRM = { everyMs: 600_000, gapMs: 15_000, shareMs: 20_000 }

export interface Member {
  visit(mayConfirm: boolean): void
  /** Whether the history had another schedule when it was last read. */
  hasRival(): boolean
}

export class HistoryPoller {
  readonly #clock: Clock
  /** The `idlePollMs` of schedules that sleep, and otherwise 0. Each time that they wake, at most one is visited. */
  readonly #sleepMs: number
  /** The next to be visited comes first. */
  readonly #members = new Set<Member>()
  readonly #alarm: Alarm
  #joinedAt = 0
  #confirmedAt = Number.NEGATIVE_INFINITY

  constructor(clock: Clock, sleepMs: number, closing: Cancellation) {
    this.#clock = clock
    this.#sleepMs = sleepMs
    this.#alarm = new Alarm(clock, closing, () => this.#visitNext())
  }

  /** The age at which a registration is confirmed again. */
  get confirmEveryMs(): number {
    return Math.max(CONFIRM.everyMs, (CONFIRM.shareMs + this.#sleepMs) * Math.max(this.#members.size, 1))
  }

  /** Returns whether a confirmation may be written now, and if so, counts it. */
  admitConfirmation(): boolean {
    const now = this.#clock.now()
    if (now < this.#confirmedAt + CONFIRM.gapMs) return false
    this.#confirmedAt = now
    return true
  }

  /** Returns a function that ends the visits. */
  join(member: Member): () => void {
    this.#members.add(member)
    this.#joinedAt = this.#clock.now()
    if (this.#members.size === 1 && Number.isFinite(this.#sleepMs)) this.#plan()
    return () => {
      this.#members.delete(member)
      if (this.#members.size === 0) this.#alarm.clear()
    }
  }

  /** A test's clock passes through years. With it, a job that has one schedule is not confirmed. */
  get #isResting(): boolean {
    return !!this.#clock.hasSteadyWall && ![...this.#members].some((member) => member.hasRival())
  }

  #plan(): void {
    const clock = this.#clock
    const everyMs = Math.max(VISIT.everyMs, this.#isResting ? testClockPause(clock, this.#joinedAt) : 0)
    const gapMs = Math.max(Math.ceil(everyMs / this.#members.size), VISIT.gapMs)
    this.#alarm.clear()
    this.#alarm.within(this.#sleepMs > 0 ? untilWake(clock, this.#sleepMs, gapMs) : gapMs)
  }

  #visitNext(): void {
    const [member] = this.#members
    if (!member) return
    this.#members.delete(member)
    this.#members.add(member)
    this.#plan()
    member.visit(!this.#isResting)
  }
}
