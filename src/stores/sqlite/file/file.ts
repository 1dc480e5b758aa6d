/**
 * Creates and validates the lease file. A path is rejected if file locks are unreliable there, or if the file could get
 * a second write-ahead log.
 *
 * Never open an existing database file here: closing any descriptor for it releases the POSIX locks that SQLite holds
 * in this process.
 */
import {
  accessSync,
  closeSync,
  constants,
  fsyncSync,
  lstatSync,
  openSync,
  readFileSync,
  readlinkSync,
  realpathSync,
  statfsSync,
  statSync,
} from 'node:fs'
import { dirname } from 'node:path'
import { StoreError, StoreUnsafeError } from '../../../errors.js'
import { errorMessage } from '../../../util/error-message.js'
import { isNetwork, type Mount, mountOf, typeOfMagic } from './mounts.js'
import { describeWindowsShare } from './windows-share.js'

/**
 * Validates the path before SQLite opens it, and resolves symbolic links. Returns null if the file does not exist and
 * `create` is false.
 */
export function locate(path: string, create: boolean): string | null {
  try {
    const share = describeWindowsShare(path)
    if (share) throw new StoreUnsafeError(share)
    assertPathLength(path)
    if (!statSync(path, { throwIfNoEntry: false })) {
      assertCreatable(path)
      if (!create) return null
      createFile(path)
    }
    assertRegularFile(path)
    const real = realpathSync(path)
    assertPathLength(real)
    assertSingleLog(path, real)
    return real
  } catch (error) {
    throw translateFileError(error, path)
  }
}

/** Creates the file with mode 0600. SQLite would make it world-readable, and copies the mode to the sidecar files. */
function createFile(path: string): void {
  const directory = dirname(path)
  const real = realpathSync(directory)
  assertLocalFileSystem(real, mountOf(real, readMountinfo()))
  try {
    closeSync(openSync(path, 'wx', 0o600))
  } catch (error) {
    if ((error as NodeJS.ErrnoException).code !== 'EEXIST') throw error
    return
  }
  // Flush the directory entry too, or a power failure could reset the fence counter. Not all systems support this.
  try {
    const descriptor = openSync(directory, 'r')
    try {
      fsyncSync(descriptor)
    } finally {
      closeSync(descriptor)
    }
  } catch {}
}

/** Rejects special files. SQLite would open and lock a device, pipe or socket, and leave a journal beside it. */
function assertRegularFile(path: string): void {
  const stat = statSync(path)
  if (stat.isDirectory())
    throw new StoreError(`${path} is a directory; the SQLite store needs the path of a file`, 'none')
  if (!stat.isFile()) throw new StoreError(`${path} is not a regular file; choose another path`, 'none')
}

/** Rejects setups in which another process could open the same file with a different write-ahead log. */
function assertSingleLog(path: string, real: string): void {
  const [realStat, pathStat] = [lstatSync(real, { bigint: true }), statSync(path, { bigint: true })]
  if (realStat.ino !== pathStat.ino || realStat.dev !== pathStat.dev)
    throw new StoreError(
      `${path} does not resolve to ${real}: the file was just replaced, or its path is not valid UTF-8`,
      'none',
    )
  assertSingleLink(realStat, real)
  for (const suffix of SIDECAR_SUFFIXES) {
    const sidecar = lstatSync(real + suffix, { throwIfNoEntry: false })
    if (sidecar && !sidecar.isFile())
      throw new StoreError(`${real}${suffix} is not a regular file, but SQLite needs that path; move it away`, 'none')
  }
  const mountinfo = readMountinfo()
  const mount = mountOf(real, mountinfo)
  assertLocalFileSystem(real, mount)
  const mounted = [real, ...SIDECAR_SUFFIXES.map((suffix) => real + suffix)].find(
    (candidate) => mountOf(candidate, mountinfo)?.point === candidate,
  )
  const onOtherDevice = mount === null && realStat.dev !== statSync(dirname(real), { bigint: true }).dev
  if (mounted === undefined && !onOtherDevice) return
  throw new StoreUnsafeError(
    `${mounted ?? real} is mounted as a single file, ` +
      'so processes that open it by another path would not see its leases; mount the whole directory instead',
  )
}

export function assertSingleLink({ nlink }: { nlink: bigint }, path: string): void {
  if (nlink <= 1n) return
  throw new StoreUnsafeError(
    `${path} has ${nlink} hard links, so processes that open it by another path would not see its leases; ` +
      'stop the processes that use the file, remove the other links, and give every process the same path',
  )
}

/** Returns the mount table, or an empty string if it is unavailable. */
function readMountinfo(): string {
  try {
    return readFileSync('/proc/self/mountinfo', 'utf8')
  } catch {
    return ''
  }
}

function assertLocalFileSystem(real: string, mount: Mount | null): void {
  const types = [mount?.type ?? null, magicType(real)]
  const type = types.find((candidate) => candidate !== null && isNetwork(candidate))
  if (type === undefined) return
  throw new StoreUnsafeError(
    `${real} is on a network file system (${type}), where SQLite's locks are unreliable; ` +
      'use a path on a local disk, or a store that supports several hosts',
  )
}

function magicType(real: string): string | null {
  try {
    return typeOfMagic(statfsSync(real).type)
  } catch {
    return null
  }
}

/** The suffixes of the files that SQLite creates beside a database. */
const SIDECAR_SUFFIXES = ['-wal', '-shm', '-journal'] as const

/** Except on Windows, SQLite limits a path to 512 bytes, including the longest sidecar suffix. */
const MAX_PATH_BYTES = 512 - '-journal'.length

/** Checks the sidecar paths too: a file name can fit while the name plus a suffix does not. */
function assertPathLength(path: string): void {
  if (process.platform !== 'win32' && Buffer.byteLength(path) > MAX_PATH_BYTES) throw pathTooLongError(path)
  for (const suffix of SIDECAR_SUFFIXES) lstatSync(path + suffix, { throwIfNoEntry: false })
}

const pathTooLongError = (path: string, cause?: unknown): StoreError =>
  new StoreError(
    `the path ${path} is too long: SQLite allows ${MAX_PATH_BYTES} bytes, ` +
      'and most file systems allow 255 for the file name, including the suffix "-journal"',
    'none',
    { cause },
  )

/** Throws if a missing file could not be created because of a missing directory or a broken symbolic link. */
function assertCreatable(path: string): void {
  const broken = findBrokenLink(path)
  if (broken !== null) {
    throw new StoreError(
      `${broken} is a symbolic link to ${readlinkSync(broken)}, which does not exist; ` +
        'create the target or remove the link',
      'none',
    )
  }
  const directory = dirname(path)
  if (!statSync(directory, { throwIfNoEntry: false })?.isDirectory()) {
    throw new StoreError(
      `the directory ${directory} for the lease file does not exist; create it: mkdir -p ${shellQuote(directory)}`,
      'none',
    )
  }
}

const shellQuote = (text: string): string => (/^[\w./-]+$/.test(text) ? text : `'${text.replaceAll("'", `'\\''`)}'`)

/** Returns the deepest existing component of the path if it is a broken symbolic link. */
function findBrokenLink(path: string): string | null {
  for (let part = path; ; part = dirname(part)) {
    const stat = lstatSync(part, { throwIfNoEntry: false })
    if (stat?.isSymbolicLink() && !statSync(part, { throwIfNoEntry: false })) return part
    if (stat || part === dirname(part)) return null
  }
}

const OTHER_PATH = 'choose another path for all processes that share these keys'
const GRANT_ACCESS = `give this user access, or ${OTHER_PATH}`

/** Describes why the file, its directory or a sidecar file is inaccessible. Returns null if no cause is found. */
export function diagnoseAccess(path: string): string | null {
  const { R_OK, W_OK, X_OK } = constants
  try {
    const real = realpathSync(path)
    const parts = [dirname(real), real, ...SIDECAR_SUFFIXES.map((suffix) => real + suffix)]
    for (const [index, part] of parts.entries()) {
      const code = accessErrorCode(part, index === 0 ? R_OK | W_OK | X_OK : R_OK | W_OK)
      if (code === 'EROFS') return `its file system is mounted read-only; ${OTHER_PATH}`
      if (code === 'EACCES' || code === 'EPERM') return `permission denied to read and write ${part}; ${GRANT_ACCESS}`
    }
  } catch {}
  return null
}

function accessErrorCode(path: string, mode: number): string | undefined {
  try {
    accessSync(path, mode)
    return undefined
  } catch (error) {
    return (error as NodeJS.ErrnoException).code
  }
}

/** Converts a file system error into a StoreError. Other errors are returned unchanged. */
export function translateFileError(error: unknown, path: string): unknown {
  if (error instanceof StoreError || error instanceof StoreUnsafeError) return error
  const options = { cause: error }
  switch ((error as NodeJS.ErrnoException).code) {
    case 'EACCES':
    case 'EPERM':
      return new StoreError(
        `permission denied for ${path} or one of its parent directories; ${GRANT_ACCESS}`,
        'none',
        options,
      )
    case 'EROFS':
      return new StoreError(
        `cannot create ${path}: its file system is mounted read-only; ${OTHER_PATH}`,
        'none',
        options,
      )
    case 'ENOSPC':
    case 'EDQUOT':
      return new StoreError(`no space left to create ${path}; free some space`, 'none', options)
    case 'ENOTDIR':
      return new StoreError(
        `cannot open ${path}: a component of the path is not a directory; ${OTHER_PATH}`,
        'none',
        options,
      )
    case 'ENOENT':
      return new StoreError(`${path} was deleted while it was being opened`, 'none', options)
    case 'ENAMETOOLONG':
      return pathTooLongError(path, error)
    case 'ELOOP':
      return new StoreError(`cannot open ${path}: too many levels of symbolic links`, 'none', options)
    case undefined:
      return error
    default:
      return new StoreError(`cannot access ${path}: ${errorMessage(error)}`, 'none', options)
  }
}
