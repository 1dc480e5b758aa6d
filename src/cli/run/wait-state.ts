import type { LeaseEvent } from '../../core/events.js'
import { errorMessage } from '../../util/error-message.js'

export type AttemptEvent = LeaseEvent & { readonly type: 'attempt' }

/** Why the key was not granted. */
export type Obstacle =
  | { readonly kind: 'held'; readonly holder: string | undefined }
  | { readonly kind: 'not-ready'; readonly why: string; readonly retryAfterMs: number; readonly waitOut?: true }
  | { readonly kind: 'unavailable'; readonly error: string }

/** The minimum interval between reports of a new holder, so that a busy key does not flood the log. */
const HOLDER_REPORT_INTERVAL_MS = 5_000
/** If the store's ready time slips by more than this and its reason changes, it has restarted again. */
const READY_SLIP_MS = 1_000

/** Decides which failed acquire attempts are worth reporting. */
export class WaitState {
  #reported: Obstacle | null = null
  #reportedAt = Number.NEGATIVE_INFINITY

  /** Returns the current obstacle and the last reported one, or `null` if there is no change to report. */
  changed(event: AttemptEvent, now: number): { readonly current: Obstacle; readonly previous: Obstacle | null } | null {
    const current = toObstacle(event)
    const previous = this.#reported
    if (!current || (previous && isSame(current, previous) && !this.#isLater(current, previous, now))) return null
    if (current.kind === 'held' && previous?.kind === 'held' && now - this.#reportedAt < HOLDER_REPORT_INTERVAL_MS)
      return null
    this.#reported = current
    this.#reportedAt = now
    return { current, previous }
  }

  #isLater(current: Obstacle, previous: Obstacle, now: number): boolean {
    if (current.kind !== 'not-ready' || previous.kind !== 'not-ready' || current.why === previous.why) return false
    return now + current.retryAfterMs > this.#reportedAt + previous.retryAfterMs + READY_SLIP_MS
  }
}

/** Returns `null` for a grant, and if the store is unavailable on the first attempt, which is reported as an error. */
export function toObstacle(event: AttemptEvent): Obstacle | null {
  switch (event.outcome) {
    case 'granted':
      return null
    case 'held':
      return { kind: 'held', holder: event.holder }
    case 'not-ready': {
      const { why = 'no reason given', retryAfterMs = 0, waitOut } = event
      return { kind: 'not-ready', why, retryAfterMs, ...(waitOut && { waitOut }) }
    }
    case 'unavailable':
      return event.attempt === 1 ? null : { kind: 'unavailable', error: errorMessage(event.error) }
  }
}

/** Ignores error messages, which can vary between attempts during one outage. */
const isSame = (one: Obstacle, other: Obstacle): boolean =>
  one.kind === 'held' && other.kind === 'held' ? one.holder === other.holder : one.kind === other.kind

/** The delay before the first reminder. It doubles each time, up to the maximum. */
const REMIND_MS = 60_000
const REMIND_AT_MOST_MS = 3_600_000

/** Schedules "still waiting" messages during a long wait. */
export class Reminders {
  #after = REMIND_MS
  #at: number

  constructor(startedAt: number) {
    this.#at = startedAt + REMIND_MS
  }

  /** Returns true if a reminder is due, and schedules the next one. */
  due(now: number): boolean {
    if (now < this.#at) return false
    this.#after = Math.min(this.#after * 2, REMIND_AT_MOST_MS)
    this.#at = now + this.#after
    return true
  }
}
