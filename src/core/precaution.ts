import type { AcquireOutcome } from '../store.js'

/** What matters here of a failed attempt. */
export type Denial = Extract<AcquireOutcome, { kind: 'not-ready' }> | { readonly kind: 'held' | 'unavailable' }

/**
 * A call waits at most this much longer than its `waitMs`. A store can announce one precaution after another, for
 * example if two primaries share its address. The longest single one is SQLite's, of just over five minutes.
 */
export const MAX_PRECAUTION_MS = 360_000

/** Whether the store pauses only as a precaution, for which no call may fail. */
export const isPrecaution = (failure: Denial): failure is Denial & { kind: 'not-ready'; waitOut: true } =>
  failure.kind === 'not-ready' && failure.waitOut === true

/**
 * Measures the time for which a store has withheld one key as a precaution. That time does not count towards the
 * `waitMs` of any call. Tested in `test/unit/core/precaution.test.ts`.
 */
export class Precaution {
  /** When the latest precaution has ended, or is expected to end. */
  endsAt = Number.NEGATIVE_INFINITY
  /** The length of all precautions until `endsAt`. */
  totalMs = 0

  /** Notes the failure of a request that was sent at `sentAt`. */
  onFailure(failure: Denial, sentAt: number, now: number): void {
    if (isPrecaution(failure)) this.#extend(sentAt, now + Math.max(failure.retryAfterMs, 0) + 1)
    else if (failure.kind !== 'unavailable') this.end(now)
  }

  #extend(sentAt: number, endsAt: number): void {
    this.totalMs += endsAt - Math.max(sentAt, this.endsAt)
    this.endsAt = endsAt
  }

  /** The store has given another answer, perhaps sooner than it expected. */
  end(now: number): void {
    if (now < this.endsAt) this.#extend(now, now)
  }

  /** Returns the part of `totalMs` that has passed. */
  elapsedMs(now: number): number {
    return this.totalMs - Math.max(this.endsAt - now, 0)
  }
}
