import type { StoreTraits, StoreTuning, TtlAdvice } from '../../store.js'

const QUEUE_ENTRY_TTL_MS = { min: 1_000, max: 10_000 }

/**
 * Returns how long a queue entry lasts unless its waiter refreshes it: the lease's TTL, within fixed bounds. A waiter
 * that dies or is blocked for longer loses its position.
 */
export const queueEntryTtl = (ttlMs: number): number =>
  Math.min(Math.max(ttlMs, QUEUE_ENTRY_TTL_MS.min), QUEUE_ENTRY_TTL_MS.max)

type Capabilities = Omit<StoreTraits, 'ttlMinMs' | keyof TtlLimits>

/** The capabilities of a server whose leases expire by its clock. Each store overrides those in which it differs. */
export const EXPIRING_TRAITS: Capabilities = {
  fencing: 'durable',
  fenceFloor: true,
  expiry: 'server-clock',
  revoke: 'refuses-renewal',
  order: 'fifo',
  wakeup: 'notify',
  scope: 'network',
  lockDelay: true,
  detachable: true,
  listsNames: true,
  ttlGranularityMs: 1,
}

/** The capabilities of a server whose locks end with their session. */
export const SESSION_TRAITS: Capabilities = {
  ...EXPIRING_TRAITS,
  expiry: 'session',
  lockDelay: false,
  detachable: false,
}

/** The default and the bounds of `maxTtlMs`, which determines the restart grace period. */
export const MAX_TTL_MS = { default: 30_000, min: 1_000, max: 86_400_000 }

export const MAX_TTL_ADVICE: TtlAdvice = {
  limit: {
    option: 'maxTtlMs',
    caveat: 'all clients must use the same value, and the restart grace period grows to match',
  },
}

export type ConnectTuning = Pick<StoreTuning, 'connectTimeout'>

/** Returns the tuning for the `connectTimeoutMs` option as the user gave it. */
export const connectTuning = (ms: number | undefined): ConnectTuning => ({
  connectTimeout: { option: 'connectTimeoutMs', ms },
})

export type TtlLimits = Pick<StoreTraits, 'ttlMaxMs' | 'longTtlMaxMs'>

/** Returns the traits for the `maxTtlMs` option as the user gave it. Only the default allows long TTLs. */
export const ttlLimits = (maxTtlMs?: number): TtlLimits =>
  maxTtlMs === undefined ? { ttlMaxMs: MAX_TTL_MS.default, longTtlMaxMs: MAX_TTL_MS.max } : { ttlMaxMs: maxTtlMs }

/** Returns the limits that all of the stores support. */
export function commonTtlLimits(all: readonly TtlLimits[]): TtlLimits {
  const ttlMaxMs = Math.min(...all.map((limits) => limits.ttlMaxMs))
  const longTtlMaxMs = Math.min(...all.map((limits) => limits.longTtlMaxMs ?? limits.ttlMaxMs))
  return longTtlMaxMs > ttlMaxMs ? { ttlMaxMs, longTtlMaxMs } : { ttlMaxMs }
}
