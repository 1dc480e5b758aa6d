/** The arithmetic of expiry and renewal. Tested in `test/unit/core/deadline.test.ts`. */

/** Safety margins that make a lease expire for its holder before the store can grant the key again. */
export interface Validity {
  /** The largest relative difference between the store's clock rate and the local one. See `DEFAULTS.driftRatio`. */
  readonly driftRatio: number
  /** An allowance for timer granularity. */
  readonly marginMs: number
}

/**
 * Returns the local time at which a lease expires (invariant I1). The TTL counts from when the request was sent,
 * because the store may have executed it immediately even if the response was slow. This is the Redlock article's
 * MIN_VALIDITY, expressed as a point in time.
 */
export function deadlineOf(sentAtMs: number, grantedTtlMs: number, validity: Validity): number {
  return sentAtMs + grantedTtlMs * (1 - validity.driftRatio) - validity.marginMs
}

/** Returns the time from a grant to its renewal. A store that grants a shorter TTL brings the renewal forward. */
export const renewalDelayMs = (renewEveryMs: number, grantedTtlMs: number): number =>
  Math.min(renewEveryMs, grantedTtlMs / 3)

/** Returns the pause between a failed renewal and the next one. */
export const retryGapMs = (renewEveryMs: number): number => Math.max(1, Math.floor(renewEveryMs / 4))
