/**
 * Detects, by device and inode, that the open file was deleted, replaced, moved or hard-linked. SQLite keeps the
 * write-ahead log beside the path it opened, so a file with two paths has two logs, each with its own leases.
 */
import { type BigIntStats, lstatSync, statSync } from 'node:fs'
import { assertSingleLink, translateFileError } from './file.js'

/** Identifies the open database and its WAL sidecar files. Processes see each other only if they share all three. */
export interface FileIdentity {
  readonly main: string
  readonly wal: string | null
  readonly shm: string | null
  /** Permission bits of the database. */
  readonly mode: number
}

const options = { bigint: true, throwIfNoEntry: false } as const
const inodeId = (stat: BigIntStats | undefined): string | null => (stat ? `${stat.dev}:${stat.ino}` : null)

/** Returns the device and inode at `path`, or null if it does not exist. `noFollow` selects `lstat`. */
export const idAt = (path: string, noFollow: boolean): string | null =>
  inodeId(noFollow ? lstatSync(path, options) : statSync(path, options))

/** Returns null if `real` does not exist or `path` no longer resolves to it. */
export function readIdentity(path: string, real: string): FileIdentity | null {
  const stat = lstatSync(real, options)
  const main = inodeId(stat)
  if (!stat || main === null || (path !== real && idAt(path, false) !== main)) return null
  return { main, mode: Number(stat.mode) & 0o777, wal: idAt(`${real}-wal`, true), shm: idAt(`${real}-shm`, true) }
}

/**
 * Whether the paths still refer to the open files. `real` must be the file itself: if the file was moved and replaced
 * by a symbolic link, new processes use the log beside the new path. Sidecar files that were absent at open are
 * ignored.
 * @throws If access fails or the file has a second hard link. Neither proves that a lease is lost.
 */
export function isSameFile(opened: FileIdentity, path: string, real: string): boolean {
  try {
    const stat = lstatSync(real, options)
    if (!stat || inodeId(stat) !== opened.main) return false
    if (path !== real && idAt(path, false) !== opened.main) return false
    if (opened.wal !== null && idAt(`${real}-wal`, true) !== opened.wal) return false
    if (opened.shm !== null && idAt(`${real}-shm`, true) !== opened.shm) return false
    assertSingleLink(stat, real)
    return true
  } catch (error) {
    if ((error as NodeJS.ErrnoException).code === 'ENOTDIR') return false
    throw translateFileError(error, path)
  }
}
