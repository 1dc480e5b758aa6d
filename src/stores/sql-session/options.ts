/** The options and traits common to the PostgreSQL and MySQL stores. */

import { type Environment, systemEnvironment } from '../../runtime/environment.js'
import type { StoreTraits } from '../../store.js'
import type { AllowUndefined } from '../../util/allow-undefined.js'
import { applyTable, duration, OFF_BY_DEFAULT, type OptionTable, only, type Resolved } from '../../util/option-table.js'
import * as check from '../../util/validate.js'
import { type ConnectTuning, connectTuning, MAX_TTL_MS, SESSION_TRAITS, ttlLimits } from '../shared/options.js'

export const DEFAULT_CONNECT_TIMEOUT_MS = 3_000

export interface SessionStoreOptions {
  /**
   * The maximum TTL in ms. **All clients of a server must use the same value**, because it also determines the restart
   * grace period. Default 30,000; from 1,000 to 86,400,000. If unset, a lease with a heartbeat may have a longer TTL.
   */
  readonly maxTtlMs?: number
  /**
   * Skips the restart grace period. A holder that has not noticed the restart can then overlap with a new one.
   * Default `false`.
   *
   * Leave it off if PostgreSQL can fail over. A promoted standby does not know the old primary's locks, so without the
   * grace period a key can have two holders for one TTL.
   */
  readonly trustRestart?: boolean
  /**
   * `'none'` disables fencing tokens, so that no table is needed. Every `fence` is then 0.
   *
   * On PostgreSQL, also keep the clocks of the primary and its standbys within a second of each other. Otherwise a key
   * can have two holders after a promotion.
   */
  readonly fencing?: 'none'
  /**
   * The server's name in messages until a connection reports its address, such as `'mysql at db-1:3306'`. Useful for
   * quorum members. Must not contain a password.
   */
  readonly location?: string
  /**
   * The time allowed for opening a connection, in ms: the `connect` function, the login and the server checks.
   * If it is set, the first call waits that long for the server. Default 3,000; from 1 to 600,000.
   */
  readonly connectTimeoutMs?: number
  /** Clock and randomness. Default: the system's. */
  readonly environment?: Environment
}

const RULES = {
  maxTtlMs: { default: MAX_TTL_MS.default, check: duration(MAX_TTL_MS.min, MAX_TTL_MS.max) },
  trustRestart: OFF_BY_DEFAULT,
  fencing: { check: only('none') },
  location: { check: checkLocation },
  connectTimeoutMs: { default: DEFAULT_CONNECT_TIMEOUT_MS, check: duration(1, 600_000) },
  environment: { default: systemEnvironment },
} satisfies OptionTable<SessionStoreOptions>

function checkLocation(name: string, value: unknown): void {
  if (typeof value !== 'string' || value === '')
    throw new TypeError(`${name} must be a non-empty string, but got ${check.describeValue(value)}`)
}

export interface SessionSettings extends Resolved<SessionStoreOptions, typeof RULES> {
  /** Whether the user set `maxTtlMs`, which disables long TTLs. */
  readonly isMaxTtlSet: boolean
  readonly isFenced: boolean
  readonly connectTuning: ConnectTuning
}

/** Validates the options and applies defaults. `own` has the rules of the options that the store adds. */
export function resolveSessionOptions<
  O extends AllowUndefined<SessionStoreOptions>,
  T extends OptionTable<Omit<O, keyof typeof RULES>>,
>(caller: string, options: O, own: T): SessionSettings & Resolved<O, T> {
  const settings = applyTable(caller, options, { ...RULES, ...own }) as SessionSettings & Resolved<O, T>
  return {
    ...settings,
    isMaxTtlSet: options.maxTtlMs !== undefined,
    isFenced: options.fencing === undefined,
    connectTuning: connectTuning(options.connectTimeoutMs),
  }
}

export type TraitSettings = Pick<SessionSettings, 'maxTtlMs' | 'isMaxTtlSet' | 'isFenced'>

export const DEFAULTS: TraitSettings = { maxTtlMs: MAX_TTL_MS.default, isMaxTtlSet: false, isFenced: true }

export const sessionTraits = ({ maxTtlMs, isMaxTtlSet, isFenced }: TraitSettings): StoreTraits => ({
  ...SESSION_TRAITS,
  fencing: isFenced ? 'durable' : 'none',
  fenceFloor: isFenced,
  ttlMinMs: 100,
  ...ttlLimits(isMaxTtlSet ? maxTtlMs : undefined),
})
