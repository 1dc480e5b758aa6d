/**
 * What each promotion of a standby adds to the clock in a fencing token: 2^36 µs, or 19 hours. The former primary may
 * still be granting, and its holders must be the ones that a guard rejects.
 */
export const PROMOTION_US = 2n ** 36n

/** Later promotions add nothing. Tokens therefore stay below 2^53 until the year 2112. */
export const MAX_PROMOTIONS = 2n ** 16n
