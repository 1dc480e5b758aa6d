import { resolve } from 'node:path'
import { type Environment, systemEnvironment } from '../../runtime/environment.js'
import type { StoreTraits } from '../../store.js'
import type { AllowUndefined } from '../../util/allow-undefined.js'
import { describeValue, knownOptions } from '../../util/validate.js'
import { EXPIRING_TRAITS } from '../shared/options.js'
import { driverFrom } from './callers-database.js'
import type { Driver, SqliteDatabase } from './driver.js'

/** The capabilities and TTL limits of the SQLite store. */
export const sqliteTraits: StoreTraits = {
  ...EXPIRING_TRAITS,
  expiry: 'host-clock',
  order: 'none',
  scope: 'host',
  ttlMinMs: 50,
  ttlMaxMs: 2 ** 31 - 1,
}

/** The options of {@link sqliteStore}. */
export interface SqliteOptions {
  /**
   * The lease file. It must be on a local disk, in an existing directory. The first acquisition creates it with mode
   * 0600.
   *
   * If the application also opens this file, pass its database object instead. Two drivers in one process release
   * each other's locks, so the store refuses a file that another driver has open.
   *
   * To share leases between several users, make the directory, the file, and its `-wal` and `-shm` files writable for
   * all of them. If you do that through a group, also set the directory's setgid bit. SQLite creates the `-wal` and
   * `-shm` files again from time to time, and they would otherwise lose that group. Each of those users can then
   * release any lease.
   *
   * holdfast detects only some network file systems, and none on macOS.
   */
  readonly path: string
  /** The source of time and randomness. Default: the system's. */
  readonly environment?: Environment
}

export interface ResolvedOptions {
  readonly path: string
  /** Set if the caller passed a database object. */
  readonly driver: Driver | undefined
  readonly environment: Environment
}

export function resolveOptions(
  from: AllowUndefined<SqliteOptions> | SqliteDatabase,
  options: { readonly environment?: Environment | undefined },
): ResolvedOptions {
  if (typeof from !== 'object' || from === null) {
    throw new TypeError(
      'sqliteStore: the argument must be { path } or a better-sqlite3 or node:sqlite database, ' +
        `but got ${describeValue(from)}`,
    )
  }
  const isDatabase = 'prepare' in from && typeof from.prepare === 'function'
  const rest: object = isDatabase ? options : from
  knownOptions('sqliteStore', rest, isDatabase ? ['environment'] : ['path', 'environment'])
  const { environment = systemEnvironment() } = rest as { environment?: Environment }
  if (isDatabase) return { ...driverFrom(from as SqliteDatabase), environment }
  return { path: resolvePath((from as SqliteOptions).path), driver: undefined, environment }
}

function resolvePath(path: unknown): string {
  if (typeof path !== 'string' || path === '' || path.includes('\0') || !path.isWellFormed() || /^file:/i.test(path)) {
    throw new TypeError(`path must be a file path, but got ${describeValue(path)}`)
  }
  if (path === ':memory:') {
    throw new TypeError(
      'path must be a file path, but got ":memory:", which other processes cannot open; use memoryStore()',
    )
  }
  return resolve(path)
}
