import type { StoreTraits } from '../../../store.js'
import type { AllowUndefined } from '../../../util/allow-undefined.js'
import { only } from '../../../util/option-table.js'
import {
  DEFAULTS,
  resolveSessionOptions,
  type SessionSettings,
  type SessionStoreOptions,
  sessionTraits,
} from '../../sql-session/options.js'
import { SCHEMA_RULE } from '../schema.js'

/** The options of `postgresStore()`, which uses session locks. */
export interface PostgresOptions extends SessionStoreOptions {
  /**
   * Declares that the connection goes through a pooler in session mode (PgBouncer: `pool_mode = session`). Other modes
   * share a session's locks between clients, which allows two holders. By default, poolers are refused.
   *
   * Set it for Supabase's pooler on port 5432 and for RDS Proxy. Set it for Neon's direct endpoint too, because Neon's
   * proxy looks like a pooler. Session locks do not work on Supabase's port 6543 or Neon's `-pooler` host.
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

export const resolveOptions = (options: AllowUndefined<PostgresOptions>): Settings =>
  resolveSessionOptions('postgresStore', options, {
    pooler: { check: only('session', '; other pool modes cannot hold session locks') },
    schema: SCHEMA_RULE,
  })

/** The traits of a PostgreSQL store with default options. */
export const postgresTraits: StoreTraits = sessionTraits(DEFAULTS)
