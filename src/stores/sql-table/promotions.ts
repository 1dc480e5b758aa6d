/**
 * What each promotion of a standby adds to the clock in a fencing token: 2^36 µs, or 19 hours. The former primary may
 * still be granting, and its holders must be the ones that a guard rejects.
 */
export const PROMOTION_US = 2n ** 36n

/** Later promotions add nothing. Tokens therefore stay below 2^53 until the year 2112. */
export const MAX_PROMOTIONS = 2n ** 16n

/**
 * What a promotion adds to a counter that is ahead of the clock. It is more tokens than a former primary takes from one
 * counter, yet only 67 s of the clock.
 */
export const SKIPPED_TOKENS = 2n ** 26n

/** Keeps a skip below the offset of one promotion, on which clients that do not skip rely. */
export const MAX_SKIPS = 512n
