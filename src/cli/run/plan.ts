import { deadlineOf } from '../../core/deadline.js'
import { DEFAULTS } from '../../core/options.js'
import { usageError } from '../exit.js'
import { formatDuration, writtenDuration } from '../output/duration.js'

/** When to send TERM and KILL, counted back from the lease deadline. Also sent to the watchdog as JSON. */
export interface Plan {
  /** The time from TERM to KILL. */
  readonly graceMs: number
  /** The time from KILL to the deadline, which allows for late timers and for the processes to die. */
  readonly marginMs: number
  /** The longest interval between deadline checks. A single long timer would fire late after a suspend. */
  readonly lookEveryMs: number
}

/** Long enough for a command to save its work, and short enough that a renewal can fail once before TERM. */
const defaultGraceMs = (ttlMs: number): number => Math.min(5_000, Math.floor(ttlMs / 5))
/**
 * A few processes die within 10 ms. In a measurement with 500 processes on two cores, all were stopped within 50 ms and
 * dead after 140 ms.
 */
const marginOf = (ttlMs: number): number => Math.min(500, Math.max(25, Math.floor(ttlMs / 20)))

/**
 * Returns the time from a successful renewal until the next one is retried after a timeout, under the library's
 * defaults. Intervals derive from the requested TTL; a shorter granted TTL only brings the first renewal forward.
 */
function retriedAfterMs(ttlMs: number, askedMs = ttlMs): number {
  const renewEveryMs = DEFAULTS.renewEveryMs(askedMs)
  const firstMs = Math.min(renewEveryMs, Math.ceil(ttlMs / 3))
  return firstMs + DEFAULTS.callTimeoutMs(askedMs) + Math.floor(renewEveryMs / 4)
}

/** Returns the longest grace period that leaves time to retry a renewal. Negative if the TTL is too short for any. */
export const longestGraceMs = (ttlMs: number, askedMs = ttlMs): number =>
  Math.floor(deadlineOf(0, ttlMs, DEFAULTS)) - marginOf(ttlMs) - retriedAfterMs(ttlMs, askedMs) - 1

/** Builds a plan from a grace period that has already been validated. */
export const planWith = (ttlMs: number, graceMs: number): Plan => ({
  graceMs,
  marginMs: marginOf(ttlMs),
  lookEveryMs: Math.max(5, Math.min(100, Math.floor(ttlMs / 20))),
})

/** Returns the TTL at and above which the grace period always fits. Due to rounding, some shorter TTLs may fit too. */
function leastTtlMs(graceOf: (ttlMs: number) => number): number {
  let ttlMs = 4 * graceOf(0) + 2_000
  while (graceOf(ttlMs - 1) <= longestGraceMs(ttlMs - 1)) ttlMs--
  return ttlMs
}

/** Returns the minimum `--ttl` with the default grace period. */
export const leastTtlOfRun = (): number => leastTtlMs(defaultGraceMs)

/**
 * Builds a plan in which one renewal can time out and be retried before TERM is sent.
 * @throws CliError (exit 64) if the TTL is too short for the grace period.
 */
export function planOf(ttlMs: number, givenGraceMs: number | undefined): Plan {
  const graceOf = givenGraceMs === undefined ? defaultGraceMs : () => givenGraceMs
  const graceMs = graceOf(ttlMs)
  const longest = longestGraceMs(ttlMs)
  if (graceMs > longest) throw refusal(ttlMs, givenGraceMs, longest, leastTtlMs(graceOf))
  return planWith(ttlMs, graceMs)
}

function refusal(ttlMs: number, givenGraceMs: number | undefined, longestMs: number, leastMs: number): Error {
  const [ttl, least] = [ttlMs, leastMs].map(writtenDuration)
  if (longestMs < 0 || givenGraceMs === undefined) {
    const grace = givenGraceMs ? ` with --grace ${writtenDuration(givenGraceMs)}` : ''
    return usageError(
      `--ttl must be at least ${least}${grace} to renew the lease and stop the command in time, but got ${ttl}`,
    )
  }
  return usageError(
    `--grace must be at most ${writtenDuration(longestMs)} with --ttl ${ttl}, ` +
      `but got ${writtenDuration(givenGraceMs)}: a failed renewal is retried ` +
      `${formatDuration(retriedAfterMs(ttlMs))} after the last successful one, and SIGTERM must not come earlier; ` +
      `shorten --grace or use a --ttl of at least ${least}`,
  )
}

/** Returns the action that is due at `now`. */
export function stepAt(now: number, deadline: number, plan: Plan): 'wait' | 'terminate' | 'kill' {
  const killAt = deadline - plan.marginMs
  if (now >= killAt) return 'kill'
  return now >= killAt - plan.graceMs ? 'terminate' : 'wait'
}
