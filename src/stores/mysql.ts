import type { Store, StoreTraits } from '../store.js'
import * as check from '../util/validate.js'
import { mysqlBackend } from './mysql/backend.js'
import { checkedConnect, type MysqlConnect } from './mysql/client.js'
import { BlockingLine } from './mysql/line.js'
import { lockOf } from './mysql/lock.js'
import { MysqlOperator } from './mysql/operator.js'
import { WaitConnections } from './mysql/wait-connections.js'
import {
  checkedSettings,
  DEFAULTS,
  type SessionSettings,
  type SessionStoreOptions,
  sessionTraits,
} from './sql-session/options.js'
import { SessionStore } from './sql-session/store.js'

export type { MysqlConnect, MysqlConnectionLike } from './mysql/client.js'

export type MysqlOptions = SessionStoreOptions & {
  /**
   * The maximum number of connections, including the shared one. Each awaited key takes a connection; keys beyond the
   * limit are polled on the shared connection. Default 10; from 1 to 100,000.
   */
  readonly maxConnections?: number
}

const MAX_CONNECTIONS = { default: 10, max: 100_000 }

const traitsOf = (settings: Pick<SessionSettings, 'maxTtlMs' | 'isFenced'>): StoreTraits => ({
  ...sessionTraits(settings),
  revoke: 'force-only',
  listsNames: false,
})

/** What a store of the default settings declares. */
export const mysqlTraits: StoreTraits = traitsOf(DEFAULTS)

/**
 * Leases as named locks (`GET_LOCK`) of MySQL (5.7 or newer) or MariaDB (10.2 or newer), through the library `mysql2`. Leases share one connection of
 * their own, which `connect` makes: `() => mysql.createConnection(url)`; those that were waited for have one each, up to `maxConnections`. They end with it, which is loss at once.
 *
 * A lease is exclusive on one server; a failover, a restart and a process that hangs are in `docs/stores/mysql.md`.
 * Fences are kept in a table, `holdfast_lease_fences`, which the first acquisition makes in the connection's database.
 * @throws TypeError for anything but such a function, RangeError for an option out of bounds.
 */
export function mysqlStore(connect: MysqlConnect, options: MysqlOptions = {}): Store {
  const makes = checkedConnect(connect)
  const settings = checkedSettings('mysqlStore', options, ['maxConnections'])
  const { maxConnections = MAX_CONNECTIONS.default } = options
  check.integer('maxConnections', maxConnections, [1, MAX_CONNECTIONS.max], 'a whole number')
  const { clock } = settings.environment
  return new SessionStore({
    backend: mysqlBackend(makes, settings),
    traits: traitsOf(settings),
    location: settings.location,
    clock,
    lockOf,
    line: (sessionFor, sessions) =>
      new BlockingLine(
        clock,
        sessionFor,
        new WaitConnections(settings.environment, maxConnections - 1, () => sessions.open()),
      ),
    operator: (holds, letGo) => new MysqlOperator(clock, holds, letGo),
  })
}
