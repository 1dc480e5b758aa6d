/**
 * Recognizes a lease that has probably ended long ago, such as one from before a reboot. It must still be observed for
 * its whole term. To report it as held meanwhile would make a job skip its run, although nobody else does the work.
 *
 * The wall clock only decides how a caller is refused, and never frees a key.
 */
import type { Clock } from '../../runtime/environment.js'
import type { AcquireOutcome } from '../../store.js'
import type { LeaseRow } from './rows.js'

/** Covers the observation of a TTL of five minutes. If more is left, a call that was told not to wait fails instead. */
const MAX_WAIT_MS = 310_000
const MAX_SUSPECTS = 1_000
/** Two readings of the clock within one transaction are at most this far apart. */
const SAME_WRITE_MS = 1_000

const WHY =
  "the key's last lease dates from before a reboot, or from another clock. " +
  'holdfast cannot tell its age, and so waits until it must have expired'
const ADVICE = '. If its holder has stopped, "holdfast revoke KEY --force" frees the key at once'

interface Sighting {
  readonly renewals: number
  readonly seenAt: number
  /** The lease has been renewed after this time. */
  readonly renewedAfter: number
}

/** The observation period exceeds the term, to allow for clock drift and timer granularity. */
export const observationMs = (term: number): number => term * 1.02 + 50

/** Returns when the key would have become free without a reboot. */
function endOnWallClock({ since, wallSince, expires, term, granted, fence }: LeaseRow): number {
  // Without a boot ID, the holder starts the observation with each write, and so dates it.
  const isDated = since !== null && wallSince !== null && Math.abs(since - (expires - term)) < SAME_WRITE_MS
  // A token is the wall clock's time of the grant in microseconds, or later.
  return isDated ? wallSince + observationMs(term) : Number(fence / 1000n) + expires - granted
}

export class Leftovers {
  readonly #clock: Clock
  /** The suspected leases by token. A suspend or a step of the wall clock can make a live one look old. */
  readonly #suspects = new Map<bigint, Sighting>()

  constructor(clock: Clock) {
    this.#clock = clock
  }

  /** Returns the refusal for a lease that is being observed, or `null` if the key should be reported as held. */
  refusal(row: LeaseRow, remainingMs: number): AcquireOutcome | null {
    if (this.#clock.wall() < endOnWallClock(row) || this.#isRenewed(row)) return null
    const waitOut = remainingMs <= MAX_WAIT_MS
    return { kind: 'not-ready', why: waitOut ? WHY : WHY + ADVICE, retryAfterMs: remainingMs, waitOut }
  }

  #isRenewed({ fence, renewals, term }: LeaseRow): boolean {
    const seenAt = this.#clock.now()
    const last = this.#suspects.get(fence)
    const renewedAfter = (last?.renewals === renewals ? last.renewedAfter : last?.seenAt) ?? Number.NEGATIVE_INFINITY
    if (!last && this.#suspects.size >= MAX_SUSPECTS)
      this.#suspects.delete(this.#suspects.keys().next().value as bigint)
    this.#suspects.set(fence, { renewals, seenAt, renewedAfter })
    return seenAt - renewedAfter < term
  }
}
