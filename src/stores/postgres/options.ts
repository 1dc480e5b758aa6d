import type { StoreTraits } from '../../store.js'
import * as check from '../../util/validate.js'
import {
  DEFAULTS,
  resolveSessionOptions,
  type SessionSettings,
  type SessionStoreOptions,
  sessionTraits,
} from '../sql-session/options.js'

export interface PostgresOptions extends SessionStoreOptions {
  /**
   * Declares that the connection goes through a pooler in session mode (PgBouncer: `pool_mode = session`). Other modes
   * share a session's locks between clients, which allows two holders. By default, poolers are refused.
   */
  readonly pooler?: 'session'
}

export interface Settings extends SessionSettings {
  readonly pooler: 'session' | undefined
}

/** @throws TypeError for an unknown option or a wrong type, RangeError for a value out of range. */
export function resolveOptions(options: PostgresOptions): Settings {
  const settings = resolveSessionOptions('postgresStore', options, ['pooler'])
  const { pooler } = options
  if (pooler !== undefined && pooler !== 'session')
    throw new TypeError(
      `pooler must be 'session' or undefined, but got ${check.describeValue(pooler)}; ` +
        'other pool modes cannot hold session locks',
    )
  return { ...settings, pooler }
}

/** The traits of a PostgreSQL store with default options. */
export const postgresTraits: StoreTraits = sessionTraits(DEFAULTS)
