import type { Store } from '../store.js'
import { PostgresAdmin } from './postgres/admin.js'
import { postgresBackend } from './postgres/backend.js'
import { type Connect, validateConnect } from './postgres/driver.js'
import { lockOf } from './postgres/keys.js'
import { type PostgresOptions, resolveOptions } from './postgres/options.js'
import { PostgresWaitQueue } from './postgres/wait-queue.js'
import { sessionTraits } from './sql-session/options.js'
import { SessionStore } from './sql-session/store.js'

export type { Connect, PgClientLike } from './postgres/driver.js'
export { type PostgresOptions, postgresTraits } from './postgres/options.js'

/**
 * Creates a store that uses session-level advisory locks on PostgreSQL 14 or later. Its leases share one dedicated
 * connection and are lost when that connection ends. The first acquisition creates the table `holdfast.fences`.
 * See `docs/stores/postgres.md` for the behaviour during restarts and failovers.
 *
 * @param connect Returns a new, unconnected `pg` client on every call. Pools are not accepted.
 * @throws TypeError if `connect` is not a function or an option is invalid, RangeError if an option is out of range.
 * @example
 * ```ts
 * import { createLeases } from 'holdfast'
 * import { postgresStore } from 'holdfast/postgres'
 * import pg from 'pg'
 *
 * const leases = createLeases(postgresStore(() => new pg.Client('postgres://app@localhost/shop')))
 * await leases.run('report', async (lease) => console.log(lease.fence))
 * await leases.close()
 * ```
 */
export function postgresStore(connect: Connect, options: PostgresOptions = {}): Store {
  const validConnect = validateConnect(connect)
  const settings = resolveOptions(options)
  const { clock } = settings.environment
  return new SessionStore({
    backend: postgresBackend(validConnect, settings),
    traits: sessionTraits(settings),
    location: settings.location,
    clock,
    lockOf,
    createQueue: (getSession) => new PostgresWaitQueue(clock, getSession),
    createAdmin: (heldLocks, release) => new PostgresAdmin(clock, heldLocks, release),
  })
}
