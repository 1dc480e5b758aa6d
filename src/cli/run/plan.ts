import { formatExactDuration } from '../../connect/duration.js'
import { deadlineOf, renewalDelayMs, retryGapMs } from '../../core/deadline.js'
import { longestLockDelayMs, longestTtlMs, splitTtl } from '../../core/long-ttl.js'
import { DEFAULTS } from '../../core/options.js'
import type { Store, StoreTraits } from '../../store.js'
import { formatDuration } from '../../util/format-duration.js'
import { STORES_WITH } from '../../util/stores-with.js'
import { usageError } from '../exit.js'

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
const killMarginMs = (ttlMs: number): number => Math.min(500, Math.max(25, Math.floor(ttlMs / 20)))

/**
 * Returns the time from a successful renewal until the next one is retried after a timeout, under the library's
 * defaults. Intervals derive from the requested TTL; a shorter granted TTL only brings the first renewal forward.
 */
function retriedAfterMs(ttlMs: number, requestedMs = ttlMs): number {
  const renewEveryMs = DEFAULTS.renewEveryMs(requestedMs)
  const firstMs = Math.ceil(renewalDelayMs(renewEveryMs, ttlMs))
  return firstMs + DEFAULTS.callTimeoutMs(requestedMs) + retryGapMs(renewEveryMs)
}

/** Returns the longest grace period that leaves time to retry a renewal. Negative if the TTL is too short for any. */
const maxGraceMs = (ttlMs: number, requestedMs = ttlMs): number =>
  Math.floor(deadlineOf(0, ttlMs, DEFAULTS)) - killMarginMs(ttlMs) - retriedAfterMs(ttlMs, requestedMs) - 1

/** Builds a plan from a grace period that has already been validated. */
const buildPlan = (ttlMs: number, graceMs: number): Plan => ({
  graceMs,
  marginMs: killMarginMs(ttlMs),
  lookEveryMs: Math.max(5, Math.min(100, Math.floor(ttlMs / 20))),
})

/** Returns the TTL at and above which the grace period always fits. Due to rounding, some shorter TTLs may fit too. */
function minTtlMs(graceOf: (ttlMs: number) => number): number {
  let ttlMs = 4 * graceOf(0) + 2_000
  while (graceOf(ttlMs - 1) <= maxGraceMs(ttlMs - 1)) ttlMs--
  return ttlMs
}

/** Returns the minimum `--ttl` with the default grace period. */
export const minRunTtlMs = (): number => minTtlMs(defaultGraceMs)

/**
 * Builds a plan in which one renewal can time out and be retried before TERM is sent.
 * @throws CliError (exit 64) if the TTL is too short for the grace period.
 */
export function createPlan(ttlMs: number, givenGraceMs: number | undefined): Plan {
  const graceOf = givenGraceMs === undefined ? defaultGraceMs : () => givenGraceMs
  const graceMs = graceOf(ttlMs)
  const longest = maxGraceMs(ttlMs)
  if (graceMs > longest) throw timingError(ttlMs, givenGraceMs, longest, minTtlMs(graceOf))
  return buildPlan(ttlMs, graceMs)
}

function timingError(ttlMs: number, givenGraceMs: number | undefined, longestMs: number, leastMs: number): Error {
  const [ttl, least] = [ttlMs, leastMs].map(formatExactDuration)
  if (longestMs < 0 || givenGraceMs === undefined) {
    const grace = givenGraceMs ? ` with --grace ${formatExactDuration(givenGraceMs)}` : ''
    return usageError(
      `--ttl must be at least ${least}${grace} to renew the lease and stop the command in time, but got ${ttl}`,
    )
  }
  return usageError(
    `--grace must be at most ${formatExactDuration(longestMs)} with --ttl ${ttl}, ` +
      `but got ${formatExactDuration(givenGraceMs)}: a failed renewal is retried ` +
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

export interface Durations {
  readonly ttlMs: number
  /** The value of `--grace`, or `undefined` for the default. */
  readonly graceMs: number | undefined
  readonly lockDelayMs: number
  readonly minHoldMs: number
}

/**
 * Checks the durations against the store's limits. `maxTtlHint` is appended to errors about its maximum TTL.
 * @throws CliError (exit 64) if the store does not support them.
 */
export function assertStoreSupports(
  durations: Durations,
  store: Pick<Store, 'name' | 'carrier'> & { traits: StoreTraits },
  maxTtlHint = '',
): void {
  const { name, traits } = store
  const { ttlMs, lockDelayMs, minHoldMs } = durations
  if (!traits.detachable && !store.carrier)
    throw usageError(
      `run is not supported on ${name}, which cannot keep a lease until the command has stopped if holdfast dies; ` +
        `use ${STORES_WITH.carrier}, or ${STORES_WITH.expiry.cli}`,
    )
  for (const [flag, ms] of [
    ['--lock-delay', lockDelayMs],
    ['--min-hold', minHoldMs],
  ] as const) {
    if (ms === 0 || traits.lockDelay) continue
    throw usageError(
      `${flag} must be 0s on ${name}, which cannot reserve a key without a holder, ` +
        `but got ${formatExactDuration(ms)}; omit the option, or use ${STORES_WITH.expiry.cli}`,
    )
  }
  const [minMs, maxMs] = [traits.ttlMinMs, longestTtlMs(traits)]
  if (ttlMs < minMs || ttlMs > maxMs)
    throw usageError(
      `--ttl must be between ${formatExactDuration(minMs)} and ${formatExactDuration(maxMs)} on ${name}, ` +
        `but got ${formatExactDuration(ttlMs)}${ttlMs > maxMs && maxMs === traits.ttlMaxMs ? maxTtlHint : ''}`,
    )
  const maxDelayMs = longestLockDelayMs(ttlMs, traits)
  if (lockDelayMs > maxDelayMs)
    throw usageError(
      `--lock-delay must be at most ${formatExactDuration(maxDelayMs)} with --ttl ${formatExactDuration(ttlMs)} ` +
        `on ${name} (${formatExactDuration(ttlMs + maxDelayMs)} in total), ` +
        `but got ${formatExactDuration(lockDelayMs)}${maxTtlHint}`,
    )
}

/**
 * Returns a function that builds the plan for a lease's `ttlMs`. Only the first part of a long TTL counts.
 * @throws CliError (exit 64) if that part is too short for the grace period.
 */
export function createPlanner(durations: Durations, traits: StoreTraits, maxTtlHint = ''): (grantedMs: number) => Plan {
  const { ttlMs, extraTtlMs } = splitTtl(durations, traits)
  const { graceMs } = durations
  if (ttlMs < durations.ttlMs && graceMs !== undefined && graceMs > maxGraceMs(ttlMs))
    throw usageError(
      `--grace must be at most ${formatExactDuration(maxGraceMs(ttlMs))}, but got ${formatExactDuration(graceMs)}: ` +
        `on this store the lease is lost after ${formatExactDuration(ttlMs)} without a renewal, ` +
        `even with --ttl ${formatExactDuration(durations.ttlMs)}${maxTtlHint}`,
    )
  const plan = createPlan(ttlMs, graceMs)
  return (grantedMs) => fitPlan(grantedMs - extraTtlMs, { ...durations, ttlMs }, plan)
}

/**
 * Shortens the plan if the store granted less than the requested TTL.
 * @throws CliError (exit 64) if the granted TTL is too short to run the command safely.
 */
export function fitPlan(grantedMs: number, { ttlMs, graceMs }: Durations, requested: Plan): Plan {
  if (grantedMs >= ttlMs) return requested
  const longestMs = maxGraceMs(grantedMs, ttlMs)
  const [granted, ttl] = [grantedMs, ttlMs].map(formatExactDuration)
  const why = `the store granted only ${granted} of --ttl ${ttl}`
  if (longestMs < 0)
    throw usageError(`${why}, too short to renew the lease and stop the command in time; use a --ttl that it supports`)
  if (graceMs !== undefined && graceMs > longestMs)
    throw usageError(
      `--grace must be at most ${formatExactDuration(longestMs)} because ${why}, ` +
        `but got ${formatExactDuration(graceMs)}`,
    )
  return buildPlan(grantedMs, Math.min(requested.graceMs, longestMs))
}
