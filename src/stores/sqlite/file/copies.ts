/**
 * Closes a file that another copy of SQLite in this process may have open. POSIX locks belong to the process, so each
 * copy takes itself for the file's only user, and deletes the write-ahead log when it closes the file. Only Linux
 * shows whether there is another copy.
 */
import type { Connection, Driver } from '../driver.js'
import { type FileIdentity, idAt } from './identity.js'
import { countMappings } from './process-files.js'

export interface OpenFile {
  readonly connection: Connection
  readonly driver: Driver
  /** The path with symbolic links resolved. */
  readonly real: string
  readonly identity: FileIdentity
}

/** Each copy that has the file open in WAL mode maps the `-shm` file once, however many connections it has. */
function hasOtherCopy({ real, identity }: OpenFile): boolean {
  const shm = idAt(`${real}-shm`, true)
  if (shm === null || idAt(real, true) !== identity.main) return false
  // If the other copy has closed and reopened the file, this connection still maps the deleted `-shm` file.
  const ownMappings = identity.shm === null || identity.shm === shm ? 1 : 0
  return countMappings(`${real}-shm`) > ownMappings
}

/** Closes a connection without deleting a log that another copy uses. */
export function closeKeepingLog(file: OpenFile): void {
  abandoned.unregister(file)
  // Only a copy's last connection deletes the log, and a read-only one cannot.
  let last: Connection | undefined
  try {
    if (process.platform === 'linux' && hasOtherCopy(file)) last = file.driver(file.real, true)
    last?.exec('PRAGMA schema_version')
  } catch {}
  try {
    file.connection.close()
  } finally {
    last?.close()
  }
}

const abandoned = new FinalizationRegistry<OpenFile>((file) => {
  try {
    closeKeepingLog(file)
  } catch {}
})

/** Closes the file if `owner` is garbage collected. The driver would otherwise close it, and delete the log. */
export function closeWhenCollected(owner: object, file: OpenFile): void {
  abandoned.register(owner, file, file)
}
