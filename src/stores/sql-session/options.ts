/** What stores of databases are given, checked on entry, and what they promise. */

import { type Environment, systemEnvironment } from '../../runtime/environment.js'
import type { StoreTraits } from '../../store.js'
import * as check from '../../util/validate.js'

export interface SessionStoreOptions {
  /**
   * The longest TTL, in ms: **one number for everybody who uses the server**, since it is also how long a server that was restarted, and so has
   * forgotten all locks, grants nothing. Default 30,000; from 1,000 to 86,400,000.
   */
  readonly maxTtlMs?: number
  /**
   * Grant at once after a restart: a holder from before that was cut off may still be at work, so two may hold. For development.
   * Default `false`.
   */
  readonly trustRestart?: boolean
  /** `'none'`: leases without fences, for users who may not have a table. Every fence is then 0. */
  readonly fencing?: 'none'
  /**
   * Where the server is, for people, without a password: `'mysql at db-1:3306'`. Default: what a connection says of itself once there was one. A
   * quorum names its members before that.
   */
  readonly location?: string
  /**
   * The time allowed for opening a connection, in ms: the `connect` function, the login and the server checks.
   * Default 3,000; from 1 to 600,000.
   */
  readonly connectTimeoutMs?: number
  /** Clock and randomness. Default: the system's. */
  readonly environment?: Environment
}

export interface SessionSettings {
  readonly maxTtlMs: number
  readonly trustRestart: boolean
  readonly connectTimeoutMs: number
  readonly isFenced: boolean
  readonly location: string | undefined
  readonly environment: Environment
}

const NAMES = ['maxTtlMs', 'trustRestart', 'fencing', 'location', 'connectTimeoutMs', 'environment']
const CONNECT_TIMEOUT_MS = { default: 3_000, max: 600_000 }
const MAX_TTL_MS = { default: 30_000, min: 1_000, max: 86_400_000 }

/** @throws TypeError for the wrong kind and for unknown names, RangeError for a value out of bounds. */
export function checkedSettings(
  where: string,
  options: SessionStoreOptions,
  more: readonly string[] = [],
): SessionSettings {
  check.knownOptions(where, options, [...NAMES, ...more])
  const { maxTtlMs = MAX_TTL_MS.default, trustRestart = false, fencing, location } = options
  check.duration('maxTtlMs', maxTtlMs, MAX_TTL_MS.max, MAX_TTL_MS.min)
  check.boolean('trustRestart', trustRestart)
  if (fencing !== undefined && fencing !== 'none')
    throw new TypeError(`fencing must be 'none' or left out, but got ${check.describeValue(fencing)}`)
  if (location !== undefined && (typeof location !== 'string' || location === ''))
    throw new TypeError(`location must be a text that is not empty, but got ${check.describeValue(location)}`)
  const { environment = systemEnvironment(), connectTimeoutMs = CONNECT_TIMEOUT_MS.default } = options
  check.positiveDuration('connectTimeoutMs', connectTimeoutMs, CONNECT_TIMEOUT_MS.max)
  return { maxTtlMs, trustRestart, isFenced: fencing === undefined, location, connectTimeoutMs, environment }
}

export const DEFAULTS = { maxTtlMs: MAX_TTL_MS.default, isFenced: true }

export const sessionTraits = ({ maxTtlMs, isFenced }: Pick<SessionSettings, 'maxTtlMs' | 'isFenced'>): StoreTraits => ({
  fencing: isFenced ? 'durable' : 'none',
  fenceFloor: isFenced,
  expiry: 'session',
  revoke: 'refuses-renewal',
  order: 'fifo',
  wakeup: 'notify',
  scope: 'network',
  lockDelay: false,
  detachable: false,
  listsNames: true,
  ttlMinMs: 100,
  ttlMaxMs: maxTtlMs,
  ttlGranularityMs: 1,
})
