import type { StoreTraits } from '../../store.js'
import * as check from '../../util/validate.js'
import {
  DEFAULTS,
  resolveSessionOptions,
  type SessionSettings,
  type SessionStoreOptions,
  sessionTraits,
} from '../sql-session/options.js'
import { resolveSchema } from './schema.js'

export interface PostgresOptions extends SessionStoreOptions {
  /**
   * Declares that the connection goes through a pooler in session mode (PgBouncer: `pool_mode = session`). Other modes
   * share a session's locks between clients, which allows two holders. By default, poolers are refused.
   */
  readonly pooler?: 'session'
  /**
   * The schema of the fence table, case-sensitive. **All clients of a database must use the same value**: they share
   * locks whatever their schema, but not fencing tokens. Default `'holdfast'`.
   */
  readonly schema?: string
}

export interface Settings extends SessionSettings {
  readonly pooler: 'session' | undefined
  readonly schema: string
}

/** @throws TypeError for an unknown option or a wrong type, RangeError for a value out of range. */
export function resolveOptions(options: PostgresOptions): Settings {
  const settings = resolveSessionOptions('postgresStore', options, ['pooler', 'schema'])
  const { pooler } = options
  if (pooler !== undefined && pooler !== 'session')
    throw new TypeError(
      `pooler must be 'session' or undefined, but got ${check.describeValue(pooler)}; ` +
        'other pool modes cannot hold session locks',
    )
  return { ...settings, pooler, schema: resolveSchema(options.schema) }
}

/** The traits of a PostgreSQL store with default options. */
export const postgresTraits: StoreTraits = sessionTraits(DEFAULTS)
