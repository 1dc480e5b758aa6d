import type { ActiveLease } from '../core/active-lease.js'
import type { ResolvedAcquireOptions } from '../core/options.js'
import type { Timer } from '../runtime/environment.js'

/**
 * Renews the leases that a call holds while it waits for more. Without a heartbeat the holder renews, but it has no
 * lease to renew yet. Returns a function that stops.
 */
export function renewWhileWaiting(leases: readonly ActiveLease[], options: ResolvedAcquireOptions): () => void {
  let timer: Timer | undefined
  const renewLater = () => {
    timer = options.environment.clock.timer(options.renewEveryMs, () => {
      renewLater()
      for (const lease of leases) lease.renew().catch(() => {})
    })
  }
  if (!options.heartbeat) renewLater()
  return () => timer?.cancel()
}
