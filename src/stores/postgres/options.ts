/** What `postgresStore` is given besides what all databases are. */

import type { StoreTraits } from '../../store.js'
import * as check from '../../util/validate.js'
import {
  checkedSettings,
  DEFAULTS,
  type SessionSettings,
  type SessionStoreOptions,
  sessionTraits,
} from '../sql-session/options.js'

export interface PostgresOptions extends SessionStoreOptions {
  /**
   * `'session'`: a pooler stands between, and each of its clients has a server session of its own (PgBouncer: `pool_mode = session`). In any
   * other mode several clients share the locks of one session, and two hold one key. Default: a pooler is refused.
   */
  readonly pooler?: 'session'
}

export interface Settings extends SessionSettings {
  readonly pooler: 'session' | undefined
}

/** @throws TypeError for the wrong kind and for unknown names, RangeError for a value out of bounds. */
export function checked(options: PostgresOptions): Settings {
  const settings = checkedSettings('postgresStore', options, ['pooler'])
  const { pooler } = options
  if (pooler !== undefined && pooler !== 'session')
    throw new TypeError(
      `pooler must be 'session' or left out, but got ${check.describeValue(pooler)}: no other mode can hold locks`,
    )
  return { ...settings, pooler }
}

/** What a store of the default settings declares. */
export const postgresTraits: StoreTraits = sessionTraits(DEFAULTS)
