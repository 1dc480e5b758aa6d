import { type Clock, sleep } from '../../runtime/environment.js'
import { LazyAbortController } from '../../util/cancellation.js'
import * as check from '../../util/validate.js'
import type { ActiveLease } from '../active-lease.js'
import { MAX_MS } from '../options.js'

export interface CloseOptions {
  /** How long to keep renewing leases so that running work can finish. Default 0. */
  readonly drainMs?: number
}

/** Ignores anything but a plain object, because a bound `close` that is used as a hook receives the hook's argument. */
export function drainMsOf(options: CloseOptions | undefined): number {
  if (typeof options !== 'object' || options === null) return 0
  if (options.constructor?.name === 'Object') check.knownOptions('close', options, ['drainMs'])
  const { drainMs = 0 } = options
  check.duration('drainMs', drainMs, MAX_MS)
  return drainMs
}

/** Waits until the release of every lease has begun, or for `ms`. */
export function drain(clock: Clock, leases: readonly ActiveLease[], ms: number): Promise<void> {
  const drained = new LazyAbortController()
  void Promise.all(leases.map((lease) => lease.releaseStarted)).then(() => drained.abort())
  return sleep(clock, ms, { signal: drained, keepAlive: true })
}
