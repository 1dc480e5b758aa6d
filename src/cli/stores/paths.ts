import { mkdirSync, statSync } from 'node:fs'
import { basename, dirname, isAbsolute, join, resolve } from 'node:path'
import { homeDirectory } from '../../connect/paths.js'
import { CliError, EXIT } from '../exit.js'

const REMEDY = 'pass --store sqlite:/path/to/leases.db, or set HOLDFAST_STORE or XDG_STATE_HOME'

/** The location of the default lease file. `base` must exist; the subdirectories are created as needed. */
interface StateLocation {
  readonly base: string
  readonly subdirectories: readonly string[]
  /** How error messages refer to `base`. */
  readonly baseLabel: string
}

/**
 * Returns the path of the default lease file and creates its private directory. Directories are created one at a time
 * and only below the base: a mistyped HOME must not be created, and a recursive `mkdirSync` loops forever under /proc.
 */
export function defaultLeaseFile(): string {
  const { base, subdirectories, baseLabel } = findStateLocation()
  requireDirectory(base, baseLabel)
  let directory = base
  for (const name of subdirectories) {
    directory = join(directory, name)
    createDirectory(directory)
  }
  return join(directory, 'leases.db')
}

/** `assertStoreChosen()` advises naming the default file, which must also work on a host that has never used it. */
export function prepareIfDefault(path: string): void {
  try {
    const { base, subdirectories } = findStateLocation()
    if (resolve(path) === join(base, ...subdirectories, 'leases.db')) defaultLeaseFile()
  } catch {
    // A named file needs no home directory, and the store reports a directory that is missing.
  }
}

function findStateLocation(): StateLocation {
  const state = process.env.XDG_STATE_HOME
  // The XDG Base Directory Specification requires relative paths to be ignored.
  if (!state || !isAbsolute(state)) {
    return {
      base: homeDirectory(`for the lease file; ${REMEDY}`),
      subdirectories: ['.local', 'state', 'holdfast'],
      baseLabel: 'the home directory',
    }
  }
  const path = resolve(state)
  return {
    base: dirname(path),
    subdirectories: [basename(path), 'holdfast'],
    baseLabel: 'the parent directory of XDG_STATE_HOME',
  }
}

function requireDirectory(path: string, baseLabel: string): void {
  try {
    if (statSync(path).isDirectory()) return
  } catch (error) {
    const code = (error as NodeJS.ErrnoException).code
    if (code !== 'ENOENT' && code !== 'ENOTDIR')
      throw unavailableError(`cannot access ${baseLabel}, ${path} (${code}); ${REMEDY}`, error)
    throw unavailableError(`${baseLabel}, ${path}, does not exist; create it, or ${REMEDY}`, error)
  }
  throw unavailableError(`${baseLabel}, ${path}, is not a directory; ${REMEDY}`)
}

function createDirectory(path: string): void {
  try {
    mkdirSync(path, { mode: 0o700 })
  } catch (error) {
    if (isDirectory(path)) return
    const code = (error as NodeJS.ErrnoException).code ?? String(error)
    throw unavailableError(
      `cannot create the directory ${path} for the lease file (${code}); ${describeObstacle(path, code)}, or ${REMEDY}`,
      error,
    )
  }
}

function describeObstacle(path: string, code: string): string {
  const parent = dirname(path)
  if (code === 'EEXIST') return 'a file or a broken link has that name, so remove it'
  if (code === 'EROFS') return `${parent} is on a read-only file system, so mount a writable one there`
  if (code !== 'EACCES' && code !== 'EPERM') return 'create it'
  const { uid } = statSync(parent)
  const user = process.geteuid?.()
  if (uid === user) return `this user may not write to ${parent}, so change its permissions`
  // The owner of `/` or of another user's home must not change.
  const isInOwnDirectory = statSync(dirname(parent)).uid === user
  const remedy = isInOwnDirectory ? 'change its owner' : 'ask its owner to create the directory for this user'
  return `${parent} belongs to ${uid === 0 ? 'root' : `user ${uid}`}, so ${remedy}`
}

function isDirectory(path: string): boolean {
  try {
    return statSync(path).isDirectory()
  } catch {
    return false
  }
}

const unavailableError = (message: string, cause?: unknown): CliError =>
  new CliError(message, { exitCode: EXIT.unavailable, ...(cause !== undefined && { cause }) })
