/**
 * Fits a TTL to a store's limits.
 *
 * A restart grace period covers only `ttlMaxMs`, so no holder may rely on a renewal for longer, including its lock
 * delay. A longer TTL is therefore split in two. The first part is an ordinary TTL, from which all deadlines and
 * intervals derive. The second only keeps the key locked after the holder has stopped renewing.
 */
import type { Store, StoreTraits } from '../store.js'
import { forAudience, optionMs, optionName } from '../util/message-style.js'
import { STORES_WITH } from '../util/stores-with.js'
import { describeLimitSetting, limitForTtl, MAX_CONFIGURABLE_MS } from './ttl-rule.js'

export interface RequestedTtl {
  readonly ttlMs: number
  readonly lockDelayMs: number
}

export interface SplitTtl {
  /** How long the holder may rely on a grant or renewal. */
  readonly ttlMs: number
  /** The rest of a long TTL, which the store receives as additional lock delay. */
  readonly extraTtlMs: number
}

/** Returns the longest TTL of a lease with a heartbeat. */
export const longestTtlMs = (traits: StoreTraits): number => traits.longTtlMaxMs ?? traits.ttlMaxMs

/** Returns the longest lock delay for a lease with a heartbeat. A split TTL keeps at least a third of `ttlMaxMs`. */
export function longestLockDelayMs(ttlMs: number, traits: StoreTraits): number {
  const shortestMs = Math.min(ttlMs, Math.max(Math.ceil(traits.ttlMaxMs / 3), traits.ttlMinMs))
  return Math.min(longestTtlMs(traits) - ttlMs, traits.ttlMaxMs - shortestMs)
}

/** Splits a TTL that has been validated. A store without `lockDelay` cannot keep the key for the second part. */
export function splitTtl(requested: RequestedTtl, traits: StoreTraits): SplitTtl {
  const ttlMs = Math.min(requested.ttlMs, traits.ttlMaxMs - requested.lockDelayMs)
  return { ttlMs, extraTtlMs: traits.lockDelay ? requested.ttlMs - ttlMs : 0 }
}

/** @throws RangeError if the store does not support the TTL and lock delay. */
export function checkTtl({ ttlMs, lockDelayMs }: RequestedTtl, store: Store, heartbeat: boolean): void {
  const { name, traits } = store
  const totalMs = ttlMs + lockDelayMs
  const fitsWithHeartbeat = lockDelayMs <= longestLockDelayMs(ttlMs, traits)
  if (ttlMs >= traits.ttlMinMs && (heartbeat ? fitsWithHeartbeat : totalMs <= traits.ttlMaxMs)) return
  const isTooLong = totalMs > traits.ttlMaxMs
  const maxMs = heartbeat && (!isTooLong || totalMs > longestTtlMs(traits)) ? longestTtlMs(traits) : traits.ttlMaxMs
  const setting = totalMs <= MAX_CONFIGURABLE_MS && describeLimitSetting(store, limitForTtl(store, totalMs))
  const raise = setting ? `. To raise the limit, set ${setting}` : ''
  const expire = heartbeat
    ? ''
    : forAudience({ library: ', and maxHoldMs ends a lease that is never released', cli: '' })
  throw new RangeError(
    `${optionName('ttlMs')} (plus ${optionName('lockDelayMs')}) must be between ${optionMs(traits.ttlMinMs)} and ` +
      `${optionMs(maxMs)} on ${name}${isTooLong && fitsWithHeartbeat ? ' without a heartbeat' : ''}, ` +
      `but got ${optionMs(ttlMs)}${lockDelayMs > 0 ? ` + ${optionMs(lockDelayMs)}` : ''}` +
      (isTooLong ? `. With a heartbeat, the TTL need not cover the job${expire}${raise}` : ''),
  )
}

/** Returns the text of the warning about a TTL that was split. */
export function describeLongTtl(requestedMs: number, { ttlMs, extraTtlMs }: SplitTtl, store: Store): string {
  const setting = describeLimitSetting(store, requestedMs + store.traits.ttlMaxMs - ttlMs)
  const duration = (ms: number) => optionMs(ms) + forAudience({ library: ' ms', cli: '' })
  return (
    `${optionName('ttlMs')} is ${duration(requestedMs)}, but on ${store.name} the lease is lost after ` +
    `${duration(ttlMs)} without a renewal` +
    (extraTtlMs > 0 ? ', while a crashed holder blocks the key for the whole TTL' : '') +
    '. The TTL need not cover the job, because the lease is renewed automatically. To survive longer pauses, ' +
    `move all clients together to ${forAudience(STORES_WITH.longTtl)}${setting ? `, or set ${setting}` : ''}.`
  )
}
