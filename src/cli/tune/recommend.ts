import { DEFAULTS } from '../../core/options.js'
import { usualIntervalMs } from '../../core/resolve-options.js'
import {
  ceilToSecond,
  hasSessionTimeout,
  limitForTtl,
  type Measurements,
  minimumTtl,
  preferredTtl,
  slackMs,
  ttlForLimit,
  ttlForPause,
} from '../../core/ttl-rule.js'
import type { Store, StoreTraits } from '../../store.js'

/** TTLs are rounded up to whole seconds. */
export const SHORTEST_TTL_MS = 1_000

/** A caller that has waited for its key may be granted only this fraction of a session timeout at first. */
const SHORTEST_GRANT = 1 / 2

export interface TunedStore extends Pick<Store, 'ttlAdvice' | 'tuning'> {
  readonly traits: Pick<StoreTraits, 'expiry' | 'ttlMaxMs'>
}

export interface Recommendation {
  readonly ttlMs: number
  readonly renewEveryMs: number
  /** What determined `ttlMs`. */
  readonly limitedBy: 'default' | 'latency' | 'pause' | 'failover' | 'store' | 'rounding'
  /** The shortest TTL that the measurements allow. */
  readonly minimumTtlMs: number
  readonly toleratedPauseMs: number
  /** The longest time for which a holder that hangs or loses its host keeps the key locked. */
  readonly failoverMs: number
  /** The value for the store's `max-ttl`, if it must change. */
  readonly maxTtlMs: number | null
}

/** Chooses a TTL. A failover target can shorten it, but never below what the measurements allow. */
export function recommend(
  measured: Measurements,
  store: TunedStore,
  targetMs = Number.POSITIVE_INFINITY,
): Recommendation {
  const { ttlMaxMs } = store.traits
  const minimumTtlMs = minimumTtl(measured, DEFAULTS)
  const longestMs = ttlForLimit(store, ttlMaxMs)
  const neededMs = preferredTtl(measured, DEFAULTS, longestMs)
  let ttlMs = Math.max(neededMs, Math.min(DEFAULTS.ttlMs, longestMs))
  let limitedBy: Recommendation['limitedBy'] = ttlMs === DEFAULTS.ttlMs ? 'default' : 'store'
  const measuredLimit = () => {
    if (ttlMs === SHORTEST_TTL_MS) return 'rounding'
    return ttlForPause(measured.pauseMs, DEFAULTS) >= ttlMs ? 'pause' : 'latency'
  }
  if (ttlMs === neededMs) limitedBy = measuredLimit()

  const isReachable = failoverMs(minimumTtlMs, store) <= targetMs
  const reachableMs = isReachable ? targetMs : failoverMs(limitForTtl(store, minimumTtlMs), store)
  while (ttlMs > minimumTtlMs && failoverMs(limitForTtl(store, ttlMs), store) > reachableMs) {
    ttlMs = ceilToSecond(ttlMs) - 1_000
    limitedBy = !isReachable && ttlMs === minimumTtlMs ? measuredLimit() : 'failover'
  }

  const isSessionTimeout = hasSessionTimeout(store)
  const limitMs = isSessionTimeout ? chooseSessionTimeout(ttlMs, store, reachableMs) : Math.max(ttlMs, ttlMaxMs)
  const grantedMs = isSessionTimeout ? Math.min(ttlMs, limitMs * SHORTEST_GRANT) : ttlMs
  const renewEveryMs = usualIntervalMs(store, ttlMs)
  return {
    ttlMs,
    renewEveryMs,
    limitedBy,
    minimumTtlMs,
    toleratedPauseMs: Math.floor(slackMs(grantedMs, renewEveryMs, DEFAULTS) - measured.p99Ms),
    failoverMs: failoverMs(isSessionTimeout ? limitMs : ttlMs, store),
    maxTtlMs: limitMs === ttlMaxMs ? null : limitMs,
  }
}

/** Keeps the current timeout if it suits. A failover target can shorten the timeout, but never below the TTL. */
function chooseSessionTimeout(ttlMs: number, store: TunedStore, targetMs: number): number {
  const { ttlMaxMs } = store.traits
  let timeoutMs = limitForTtl(store, ttlMs)
  while (timeoutMs > ttlMs && failoverMs(timeoutMs, store) > targetMs) timeoutMs -= 1_000
  return ttlMaxMs >= timeoutMs && failoverMs(ttlMaxMs, store) <= targetMs ? ttlMaxMs : timeoutMs
}

/** These are the bounds under "When the next holder starts" in `docs/concepts/guarantees.md`. */
function failoverMs(ttlMs: number, { traits, ttlAdvice }: TunedStore): number {
  if (ttlAdvice?.failover) return Math.max(ttlMs, ttlAdvice.failover.minTtlMs) + ttlAdvice.failover.extraMs
  return traits.expiry === 'session' ? ceilToSecond(ttlMs * 1.02 + 1_000) : ttlMs
}
