/** The options and traits common to the PostgreSQL and MySQL table stores. */

import { type Environment, systemEnvironment } from '../../runtime/environment.js'
import type { StoreTraits } from '../../store.js'
import type { AllowUndefined } from '../../util/allow-undefined.js'
import { applyTable, duration, OFF_BY_DEFAULT, type OptionTable, type Resolved, text } from '../../util/option-table.js'
import * as check from '../../util/validate.js'
import { EXPIRING_TRAITS, MAX_TTL_MS } from '../shared/options.js'

export interface TableStoreOptions {
  /**
   * The maximum TTL in ms, from 1,000 to 86,400,000. Default 86,400,000 if the server's commits are durable. Otherwise
   * the default is 30,000, and all clients must use the same value, because it determines the restart grace period.
   */
  readonly maxTtlMs?: number
  /**
   * Skips the wait after a promotion, and the restart grace period of a server whose commits are not durable, at the
   * risk of two holders.
   */
  readonly trustRestart?: boolean
  /** The server's name in messages, such as `'postgres at db-1:5432'`. Must not contain a password. */
  readonly location?: string
  /**
   * How long the first call waits for a server that is waking up, in ms, from 1 to 600,000. Default: the
   * `connectionTimeoutMillis` of a `pg` pool. Without either, the call timeout applies.
   */
  readonly connectTimeoutMs?: number
  /** Clock and randomness. Default: the system's. */
  readonly environment?: Environment
}

const RULES = {
  maxTtlMs: { check: duration(MAX_TTL_MS.min, MAX_TTL_MS.max) },
  trustRestart: OFF_BY_DEFAULT,
  location: { check: text(1_024) },
  connectTimeoutMs: { check: duration(1, 600_000) },
  environment: { default: systemEnvironment, check: check.environment },
} satisfies OptionTable<TableStoreOptions>

export type TableSettings = Resolved<TableStoreOptions, typeof RULES>

/** Validates the options and applies defaults. `own` has the rules of the options that the store adds. */
export const resolveTableOptions = <
  O extends AllowUndefined<TableStoreOptions>,
  T extends OptionTable<Omit<O, keyof typeof RULES>>,
>(
  caller: string,
  options: O,
  own?: T,
) => applyTable(caller, options, { ...RULES, ...own }) as TableSettings & Resolved<O, T>

export const tableTraits = (maxTtlMs = MAX_TTL_MS.max): StoreTraits => ({
  ...EXPIRING_TRAITS,
  order: 'none',
  wakeup: 'poll',
  ttlMinMs: 100,
  ttlMaxMs: maxTtlMs,
})
