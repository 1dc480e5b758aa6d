/**
 * Decides how long an acquisition bears with a store that is slow or failing. Most rules concern a store that has never
 * responded, which may still be connecting or may not exist.
 *
 * Tested in `test/unit/core/acquisition.test.ts`.
 */
import { StoreUnsafeError } from '../errors.js'
import { isPermanent } from '../util/permanent-error.js'
import { hadStaleConnection } from '../util/stale-connection.js'
import type { AcquisitionView } from './acquisition-view.js'
import type { AttemptResult } from './attempt.js'
import { DEFAULTS } from './options.js'
import { CallTimeoutError } from './store-errors.js'

/** How long timeouts are retried if the store has never responded, regardless of `callTimeoutMs`. */
const FIRST_RESPONSE_MS = 3_000

/**
 * Returns the timeout of each request in the current attempt. It grows until the store first responds. When many
 * clients start at once, a store that is slower than the timeout would otherwise never complete a request.
 */
export const requestTimeoutMs = ({ registry, attempts, options }: AcquisitionView): number =>
  (registry.storeHasResponded ? 1 : Math.min(attempts, 3)) * options.callTimeoutMs

/** Returns the time limit for a whole attempt, which is the rest of the wait and one call timeout. */
export function attemptLimitMs(call: AcquisitionView, sentAt: number): number {
  const { callTimeoutMs, ttlMs } = call.options
  // The first request also connects, which can take ten round trips. A short default timeout does not allow for that.
  const isConnecting = call.attempts === 1 && !call.registry.storeHasResponded
  const needsRetry =
    isConnecting && callTimeoutMs < FIRST_RESPONSE_MS && callTimeoutMs === DEFAULTS.callTimeoutMs(ttlMs)
  return Math.max(call.endsAt - sentAt, needsRetry ? callTimeoutMs : 0) + callTimeoutMs
}

/**
 * Decides whether the wait goes on because `check()` has found the store usable, so that the error may pass. That does
 * not extend to an unlimited wait, which would hang at startup where a program expects an error.
 */
export const reliesOnCheck = ({ registry, request }: AcquisitionView, error: unknown): boolean =>
  registry.storePassedCheck && !isPermanent(error) && (request.hasTimeLimit?.() ?? Number.isFinite(request.waitMs))

/**
 * Decides whether a call with no time left asks once more, because an idle connection has outlasted a switchover. If
 * the first attempt may have been granted, a second could find that very lease and report the key as busy.
 */
export function repeatsAfterSwitchover(call: AcquisitionView, result: AttemptResult): boolean {
  if (!('error' in result) || result.needsRelease || !hadStaleConnection(result.error)) return false
  return call.attempts === 1 && call.now() >= call.endsAt && isRetryable(call, result.error)
}

/** Decides whether the wait goes on after an error. */
export function isRetryable(call: AcquisitionView, error: unknown): boolean {
  const { registry, options, store } = call
  if (isPermanent(error)) return false
  if (reliesOnCheck(call, error)) return true
  if (error instanceof StoreUnsafeError) return registry.storeHasResponded
  if (registry.storeHasResponded || registry.storeWasReached || options.waitForStore) return true
  // The store's address is probably wrong, so the wait fails early. Only timeouts are tolerated for a while, because a
  // starting process may itself be too busy to connect.
  if (!(error instanceof CallTimeoutError)) return false
  // An explicit connection timeout extends that time, unless it is the timeout that has just expired. A call that
  // joined a wake-up late thus ends with it, instead of beginning another.
  const connectMs = store.tuning?.connectTimeout?.ms ?? 0
  return call.now() < call.startedAt + Math.max(FIRST_RESPONSE_MS, error.ms < connectMs ? connectMs : 0)
}
