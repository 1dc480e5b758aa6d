import type { Store, StoreTraits } from '../../store.js'
import { usageError } from '../exit.js'
import { writtenDuration } from '../output/duration.js'
import { longestGraceMs, type Plan, planWith } from './plan.js'

export interface Lengths {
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
export function refuseWhatStoreCannot(
  lengths: Lengths,
  store: Pick<Store, 'name' | 'carrier'> & { traits: StoreTraits },
  longer = '',
): void {
  const { name, traits } = store
  const { ttlMs, lockDelayMs, minHoldMs } = lengths
  if (!traits.detachable && !store.carrier)
    throw usageError(
      `run is not supported on ${name}, which cannot keep a lease until the command has stopped if holdfast dies; ` +
        'use sqlite:path, Redis, or a single PostgreSQL or MySQL server',
    )
  for (const [flag, ms] of [
    ['--lock-delay', lockDelayMs],
    ['--min-hold', minHoldMs],
  ] as const) {
    if (ms === 0 || traits.lockDelay) continue
    throw usageError(
      `${flag} must be 0s on ${name}, which cannot reserve a key without a holder, ` +
        `but got ${writtenDuration(ms)}; omit the option, or use sqlite:path`,
    )
  }
  const { ttlMinMs, ttlMaxMs } = traits
  if (ttlMs < ttlMinMs || ttlMs > ttlMaxMs)
    throw usageError(
      `--ttl must be between ${writtenDuration(ttlMinMs)} and ${writtenDuration(ttlMaxMs)} on ${name}, ` +
        `but got ${writtenDuration(ttlMs)}${ttlMs > ttlMaxMs ? longer : ''}`,
    )
  if (ttlMs + lockDelayMs > ttlMaxMs)
    throw usageError(
      `--lock-delay must be at most ${writtenDuration(ttlMaxMs - ttlMs)} with --ttl ${writtenDuration(ttlMs)} ` +
        `on ${name} (${writtenDuration(ttlMaxMs)} in total), but got ${writtenDuration(lockDelayMs)}${longer}`,
    )
  if (minHoldMs > ttlMaxMs)
    throw usageError(
      `--min-hold must be at most ${writtenDuration(ttlMaxMs)} on ${name}, ` +
        `but got ${writtenDuration(minHoldMs)}${longer}`,
    )
}

/**
 * Shortens the plan if the store granted less than the requested TTL.
 * @throws CliError (exit 64) if the granted TTL is too short to run the command safely.
 */
export function planFor(grantedMs: number, { ttlMs, graceMs }: Lengths, asked: Plan): Plan {
  if (grantedMs >= ttlMs) return asked
  const longestMs = longestGraceMs(grantedMs, ttlMs)
  const [granted, ttl] = [grantedMs, ttlMs].map(writtenDuration)
  const why = `the store granted only ${granted} of --ttl ${ttl}`
  if (longestMs < 0)
    throw usageError(`${why}, too short to renew the lease and stop the command in time; use a --ttl that it supports`)
  if (graceMs !== undefined && graceMs > longestMs)
    throw usageError(
      `--grace must be at most ${writtenDuration(longestMs)} because ${why}, but got ${writtenDuration(graceMs)}`,
    )
  return planWith(grantedMs, Math.min(asked.graceMs, longestMs))
}
