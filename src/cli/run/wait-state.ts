import type { LeaseEvent } from '../../core/events.js'
import { errorMessage } from '../../util/error-message.js'

export type AttemptEvent = LeaseEvent & { readonly type: 'attempt' }

/** Why the key was not granted. */
export type Obstacle =
  | { readonly kind: 'held'; readonly holder: string | undefined }
  | { readonly kind: 'not-ready'; readonly why: string; readonly retryAfterMs: number }
  | { readonly kind: 'unavailable'; readonly error: string }

/** The minimum interval between reports of a new holder, so that a busy key does not flood the log. */
const HOLDERS_GAP_MS = 5_000
/** If the store's ready time slips by more than this and its reason changes, it has restarted again. */
const LATER_MS = 1_000

/** Decides which failed acquire attempts are worth reporting. */
export class WaitState {
  #told: Obstacle | null = null
  #toldAt = Number.NEGATIVE_INFINITY

  /** Returns the current obstacle and the last reported one, or `null` if there is no change to report. */
  changed(event: AttemptEvent, now: number): { readonly is: Obstacle; readonly was: Obstacle | null } | null {
    const is = obstacleOf(event)
    const was = this.#told
    if (!is || (was && isSame(is, was) && !this.#isLater(is, was, now))) return null
    if (is.kind === 'held' && was?.kind === 'held' && now - this.#toldAt < HOLDERS_GAP_MS) return null
    this.#told = is
    this.#toldAt = now
    return { is, was }
  }

  #isLater(is: Obstacle, was: Obstacle, now: number): boolean {
    if (is.kind !== 'not-ready' || was.kind !== 'not-ready' || is.why === was.why) return false
    return now + is.retryAfterMs > this.#toldAt + was.retryAfterMs + LATER_MS
  }
}

/** Returns `null` for a grant, and if the store is unavailable on the first attempt, which is reported as an error. */
export function obstacleOf(event: AttemptEvent): Obstacle | null {
  switch (event.outcome) {
    case 'granted':
      return null
    case 'held':
      return { kind: 'held', holder: event.holder }
    case 'not-ready':
      return { kind: 'not-ready', why: event.why ?? 'no reason given', retryAfterMs: event.retryAfterMs ?? 0 }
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

  constructor(began: number) {
    this.#at = began + REMIND_MS
  }

  /** Returns true if a reminder is due, and schedules the next one. */
  due(now: number): boolean {
    if (now < this.#at) return false
    this.#after = Math.min(this.#after * 2, REMIND_AT_MOST_MS)
    this.#at = now + this.#after
    return true
  }
}
