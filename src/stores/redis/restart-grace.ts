/**
 * Computes the restart grace period: a server that may have lost leases grants none until all of them have expired. See
 * "Performance, crash recovery and fsync" in "Distributed Locks" on redis.io.
 */

import { BoundedMap } from '../../util/bounded-map.js'
import { graceAdvice } from '../shared/grace-advice.js'
import { noServerChecksName } from './obstacles.js'
import type { Settings } from './options.js'

/** Redis reports uptime as a difference of whole seconds, so it can be too high by this much. */
const UPTIME_RESOLUTION_MS = 1_000
/** Uptime comes from the server's wall clock, and is taken as it is if that is this close to the local one. */
export const MAX_CLOCK_SKEW_MS = 5_000
const UPTIME_TOLERANCE_MS = 2_000
const MAX_TRACKED_RUN_IDS = 16

export interface GracePeriod {
  /** The end of the restart grace period on the local monotonic clock. */
  readonly readyAt: number
  /** Explains the wait as of `now` on the same clock, without the advice. */
  readonly why: (now: number) => string
}

export const NO_GRACE_PERIOD: GracePeriod = { readyAt: Number.NEGATIVE_INFINITY, why: () => '' }

export const gracePeriodMs = ({ maxTtlMs }: Settings): number => maxTtlMs + UPTIME_RESOLUTION_MS

/** The server took the reading between `sentAt` and `receivedAt`, which a blocked event loop puts far apart. */
export interface UptimeReading {
  readonly sentAt: number
  /** The server's age counts from here. The send time would overestimate it. */
  readonly receivedAt: number
  readonly uptimeMs: number
  /** The server's wall clock minus the local wall clock: of the possible values, the one nearest to zero. */
  readonly clockSkewMs: number
}

/** Records when each `run_id` was first seen, which gives a lower bound on uptime without the server's clock. */
export class FirstSeen {
  readonly #seen = new BoundedMap<string, UptimeReading>(MAX_TRACKED_RUN_IDS)

  first(runId: string, now: UptimeReading): UptimeReading {
    const known = this.#seen.get(runId)
    if (known) return known
    this.#seen.set(runId, now)
    return now
  }
}

/** `risk` says in a few words why a restart may have lost leases. */
export function computeGracePeriod(
  reading: UptimeReading,
  first: UptimeReading,
  risk: string,
  settings: Settings,
): GracePeriod {
  const { ageMs, clockProblem } = estimateAge(reading, first)
  const readyAt = Math.min(first.receivedAt, reading.receivedAt - ageMs) + gracePeriodMs(settings)
  const why = (now: number): string =>
    explain(
      clockProblem === null
        ? `the server started ${Math.round((ageMs + now - reading.receivedAt) / 1000)} s ago (${risk})`
        : `the server's uptime is unreliable (${clockProblem})`,
      clockProblem === null ? '' : '. Each new process may wait again until you synchronize both clocks with NTP',
    )
  return { readyAt, why }
}

const explain = (cause: string, remedy = ''): string => `${cause}, so a restart grace period applies${remedy}`

export const withGraceAdvice = (why: string): string =>
  `${why}. ${graceAdvice('docs/stores/redis.md#restart-grace-period')}`

/**
 * Returns the part of the uptime that a step of the server's clock does not explain. A step adds to the uptime what it
 * adds to the skew. Unless it brought the clocks closer together, that is at most twice the present skew.
 */
function estimateAge(
  { uptimeMs, clockSkewMs, sentAt, receivedAt }: UptimeReading,
  first: UptimeReading,
): { readonly ageMs: number; readonly clockProblem: string | null } {
  const gainMs = uptimeMs - first.uptimeMs
  const hasJumped =
    gainMs < sentAt - first.receivedAt - UPTIME_TOLERANCE_MS || gainMs > receivedAt - first.sentAt + UPTIME_TOLERANCE_MS
  if (uptimeMs < 0 || hasJumped) return { ageMs: 0, clockProblem: 'its clock jumped' }
  // A slow first reading can hide a step, so only the time that has certainly passed since then counts.
  const ageMs = first.uptimeMs + Math.min(gainMs, receivedAt - first.receivedAt + UPTIME_TOLERANCE_MS)
  const skewMs = Math.abs(clockSkewMs)
  if (skewMs <= MAX_CLOCK_SKEW_MS) return { ageMs, clockProblem: null }
  return {
    ageMs: ageMs - 2 * skewMs,
    clockProblem: `its clock is ${Math.round(skewMs / 1000)} s ${clockSkewMs < 0 ? 'behind' : 'ahead of'} this host's`,
  }
}

/** Explains a grace period that the incarnation record imposes; see `lua/restart-checks.ts`. */
export const describeRecordedRestart = (settings: Settings): string =>
  settings.isClusterInQuorum
    ? explain(
        "this is the first use of the key's hash slot since it moved, or since its master started or lost its data",
      )
    : explain(
        'this is the first use of the server since it started, failed over or lost its data',
        `. If the wait keeps starting over, this server needs ${noServerChecksName()}`,
      )
