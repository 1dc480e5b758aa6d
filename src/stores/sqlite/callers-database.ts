/** Finds the file of a database that the caller has passed, and the driver with which to open it again. */
import { isAbsolute } from 'node:path'
import { withNamedColumns } from '../../util/sqlite-statement.js'
import type { Connection, Driver, SqliteDatabase } from './driver.js'
import { keepingNul } from './nul-text.js'

type ConnectionClass = new (path: string, options: object) => Connection

/** Returns the path and the driver of the caller's database. The caller's connection is not used afterwards. */
export function driverFrom(database: SqliteDatabase): { driver: Driver; path: string } {
  const files = withNamedColumns(database.prepare('PRAGMA database_list')).all() as {
    name: string
    file: string | null
  }[]
  const path = files.find((one) => one.name === 'main')?.file
  if (!path) {
    throw new TypeError(
      'database must be stored in a file, but got an in-memory database, which other processes cannot open; ' +
        'use memoryStore()',
    )
  }
  // SQLite reports an absolute path. Any other name, such as `fd:22:0`, would be a new file in the working directory.
  if (!isAbsolute(path)) {
    throw new TypeError(
      `database has no path that the store can open, but only the name ${JSON.stringify(path)}; ` +
        'open it by its path, and not by a file descriptor',
    )
  }
  // Decoding replaced invalid bytes with U+FFFD, so opening the decoded path would create a different file.
  if (path.includes('\ufffd')) throw new TypeError('database must have a path that is valid UTF-8')
  const open = sameDriverAs(database)
  return { driver: (file) => keepingNul(open(file)), path }
}

/** Opens connections with the database's own copy of SQLite, because another copy would not see its locks. */
function sameDriverAs(database: SqliteDatabase): Driver {
  const Connection = database.constructor as ConnectionClass
  // Only better-sqlite3 honours `fileMustExist`; the other drivers create a missing file.
  const options = { timeout: 0, fileMustExist: true }
  const nativeBinding = addonOf(database)
  if (!nativeBinding) return (path) => new Connection(path, options)
  return (path) => {
    try {
      return new Connection(path, { ...options, nativeBinding })
    } catch (error) {
      // An entry point such as `better-sqlite3/linux-x64` has only one addon, and rejects the option.
      if (!/"nativeBinding" option is only supported/.test((error as Error).message)) throw error
      return new Connection(path, options)
    }
  }
}

/**
 * Returns the addon of a better-sqlite3 database, which its `nativeBinding` option may have chosen. The database does
 * not reveal that option, but keeps the addon's own connection under a symbol.
 */
function addonOf(database: SqliteDatabase): object | undefined {
  const native = Object.getOwnPropertySymbols(database)
    .map((symbol): Partial<Connection> | undefined => Reflect.get(database, symbol))
    .find((value) => typeof value?.prepare === 'function')
  return native && 'pragma' in database ? { Database: native.constructor, isInitialized: true } : undefined
}
