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

/**
 * A skip grows with the number of promotions, up to this many times `SKIPPED_TOKENS`. That is half of `PROMOTION_US`.
 *
 * A skip can put a counter ahead of the clock by its own size. With this limit, the clock alone overtakes it after the
 * next promotion. The limit must not change, because stored counters and 0.9.5 have made their skips with it.
 */
export const MAX_SKIPS = 512n
