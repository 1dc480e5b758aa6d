/**
 * An expression for the longer of two expiries: the number `left` and the string `px`. The result is a string, because
 * Redis 7.2.0 to 7.2.4 pass a multiple of 100,000,000 to a command in exponent notation, which the command rejects.
 */
export const LONGER_EXPIRY = `left < tonumber(px) and px or string.format('%.0f', left)`
