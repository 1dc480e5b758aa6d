import type { Store } from '../store.js'
import { postgresBackend } from './postgres/backend.js'
import { type Connect, checkedConnect } from './postgres/client.js'
import { TicketLine } from './postgres/line.js'
import { lockOf } from './postgres/lock.js'
import { PostgresOperator } from './postgres/operator.js'
import { checked, type PostgresOptions } from './postgres/options.js'
import { sessionTraits } from './sql-session/options.js'
import { SessionStore } from './sql-session/store.js'

export type { Connect, PgClientLike } from './postgres/client.js'
export { type PostgresOptions, postgresTraits } from './postgres/options.js'

/**
 * Leases as session-level advisory locks of PostgreSQL (14 or newer), through the library `pg`. All leases of a store share one connection
 * of their own, which `connect` makes: `() => new pg.Client(url)`. They end with that connection, which is loss at once.
 *
 * A lease is exclusive on one server; a failover, a restart and a process that hangs are in `docs/stores/postgres.md`.
 * Fences are kept in a table, `holdfast.fences`, which the first acquisition makes.
 * @throws TypeError for anything but such a function, RangeError for an option out of bounds.
 */
export function postgresStore(connect: Connect, options: PostgresOptions = {}): Store {
  const makes = checkedConnect(connect)
  const settings = checked(options)
  const { clock } = settings.environment
  return new SessionStore({
    backend: postgresBackend(makes, settings),
    traits: sessionTraits(settings),
    location: settings.location,
    clock,
    lockOf,
    line: (sessionFor) => new TicketLine(clock, sessionFor),
    operator: (holds, letGo) => new PostgresOperator(clock, holds, letGo),
  })
}
