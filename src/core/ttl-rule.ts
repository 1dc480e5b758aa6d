/** The rule for choosing a TTL, shared by `holdfast tune` and the runtime warnings. */
import type { Store } from '../store.js'
import { forAudience, optionMs } from '../util/message-style.js'
import { deadlineOf, renewalDelayMs, type Validity } from './deadline.js'

/** The TTL should be at least this multiple of the p99 heartbeat latency. */
export const LATENCY_FACTOR = 10
export const MIN_P99_SAMPLES = 100

/** No store option raises the limit above this. */
export const MAX_CONFIGURABLE_MS = 86_400_000

/** A store can rely on a session for only about two thirds of its timeout. */
const TTLS_PER_SESSION = 1.5

type AdvisedStore = Pick<Store, 'ttlAdvice'>

export interface Measurements {
  readonly p99Ms: number
  readonly pauseMs: number
}

/** Returns the slack: the time from when a renewal is due until the deadline. */
export const slackMs = (ttlMs: number, renewEveryMs: number, validity: Validity): number =>
  deadlineOf(0, ttlMs, validity) - renewalDelayMs(renewEveryMs, ttlMs)

export const ceilToSecond = (ms: number): number => Math.max(Math.ceil(ms / 1_000), 1) * 1_000

/** Returns the TTL whose slack is twice the pause: one pause can delay a renewal, and the next its response. */
export const ttlForPause = (pauseMs: number, { driftRatio, marginMs }: Validity): number =>
  ceilToSecond((2 * pauseMs + marginMs) / (2 / 3 - driftRatio))

export const minimumTtl = ({ p99Ms, pauseMs }: Measurements, validity: Validity): number =>
  Math.max(ceilToSecond(LATENCY_FACTOR * p99Ms), ttlForPause(pauseMs, validity))

/** Leaves room for the latency to double, unless only that room would exceed the store's limit. */
export function preferredTtl(measured: Measurements, validity: Validity, limitMs: number): number {
  const preferredMs = minimumTtl({ ...measured, p99Ms: 2 * measured.p99Ms }, validity)
  return minimumTtl(measured, validity) <= limitMs ? Math.min(preferredMs, limitMs) : preferredMs
}

export const hasSessionTimeout = ({ ttlAdvice }: AdvisedStore): boolean => ttlAdvice?.limit?.isSessionTimeout === true

/** Returns the limit that a store should have for a TTL. */
export const limitForTtl = (store: AdvisedStore, ttlMs: number): number =>
  hasSessionTimeout(store) ? Math.min(ceilToSecond(ttlMs * TTLS_PER_SESSION), MAX_CONFIGURABLE_MS) : ttlMs

/** Returns the longest TTL to advise under a store's limit. */
export const ttlForLimit = (store: AdvisedStore, limitMs: number): number =>
  hasSessionTimeout(store) ? Math.floor(Math.floor(limitMs / 1_000) / TTLS_PER_SESSION) * 1_000 : limitMs

/** Completes "set ...", with the setting that raises a store's limit. Returns `null` if the store names none. */
export function describeLimitSetting({ ttlAdvice }: AdvisedStore, limitMs: number): string | null {
  if (!ttlAdvice?.limit) return null
  const { option, caveat } = ttlAdvice.limit
  const cli = `max-ttl=${optionMs(limitMs)} in the store URL`
  return `${forAudience({ library: `the store's ${option} to ${limitMs}`, cli })}; ${caveat}`
}

/** Explains how to raise a store's limit. A TTL above it is refused, or survives no longer pause. */
export function describeRaisingLimit(store: AdvisedStore, limitMs: number): string {
  const setting = describeLimitSetting(store, limitMs)
  return setting ? `Also set ${setting}.` : `That needs a store that accepts a TTL of ${optionMs(limitMs)}.`
}
