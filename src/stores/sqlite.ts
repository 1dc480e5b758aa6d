import type { Environment } from '../runtime/environment.js'
import type { Store } from '../store.js'
import type { AllowUndefined } from '../util/allow-undefined.js'
import { rejectUrl } from '../util/wrong-argument.js'
import type { SqliteDatabase } from './sqlite/driver.js'
import { resolveOptions, type SqliteOptions } from './sqlite/options.js'
import { SqliteStore } from './sqlite/store.js'

export type { SqliteDatabase } from './sqlite/driver.js'
export { type SqliteOptions, sqliteTraits } from './sqlite/options.js'

/**
 * Creates a store that keeps the leases of one host in a SQLite file. The first call opens the file with
 * `node:sqlite`. Given a `better-sqlite3` or `node:sqlite` database, the store uses that database's driver to open its
 * own connection to the same file.
 *
 * The store leaves the file's other tables and its journal mode unchanged. A user with read-only access can look at the
 * leases, but only while some process with write access has the file open.
 *
 * A waiter takes over early from a dead holder only on Linux with `/proc`, and only if both are in the same PID and
 * time namespaces. macOS and Windows always wait for the lease to expire.
 *
 * After a reboot, the store cannot tell how old a lease is. A key that was held when the host went down therefore stays
 * taken for one more TTL, counted from the first attempt to acquire it. Even `tryAcquire()` waits for that, if the
 * TTL is at most five minutes.
 *
 * @throws {TypeError} If the argument is invalid, or is a database that is in memory or was opened by a file
 * descriptor.
 * @example
 * ```ts
 * import { createLeases } from 'holdfast'
 * import { sqliteStore } from 'holdfast/sqlite'
 *
 * const leases = createLeases(sqliteStore({ path: 'leases.db' }))
 * await leases.run('report', (lease) => console.log(lease.fence))
 * await leases.close()
 * ```
 */
export function sqliteStore(options: AllowUndefined<SqliteOptions>): Store
/** Creates a store for one host in the file of an open database. The store opens its own connection to that file. */
export function sqliteStore(
  database: SqliteDatabase,
  options?: { readonly environment?: Environment | undefined },
): Store
export function sqliteStore(
  from: AllowUndefined<SqliteOptions> | SqliteDatabase,
  options: { readonly environment?: Environment | undefined } = {},
): Store {
  rejectUrl('sqliteStore', from)
  return new SqliteStore(resolveOptions(from, options))
}
