import { closeSync, fsyncSync, openSync, realpathSync, renameSync } from 'node:fs'
import { open, stat, unlink } from 'node:fs/promises'
import { basename, dirname, join, resolve } from 'node:path'
import { systemEnvironment } from '../runtime/environment.js'
import { checkName, type Fenced } from './fenced.js'
import type { SqlGuardOptions } from './sql/pooled.js'
import { type GuardedDatabase, sqliteGuard } from './sql/sqlite.js'

export interface FileGuard {
  /**
   * Raises the file's fence to that of the lease. Call it before you read the file: otherwise an older holder's write that is still on
   * its way can land between your read and your write, and its acknowledged update is lost.
   * @throws {StaleFenceError} when a later holder has been here.
   */
  advance(lease: Fenced): void
  /**
   * Puts `data` in the file's place, whole or not at all, and on the disk before it resolves.
   * @throws {StaleFenceError} with the file as it was, when a later holder has been here.
   */
  write(lease: Fenced, data: string | Uint8Array): Promise<void>
}

/**
 * A guard for one file, which everybody reads as any other: writers put a new one in its place while they have the database locked in which its
 * highest fence stands. For processes of one machine, as SQLite itself; not for network file systems. Where its folder has another path for some of
 * them (a volume), give all the same `resource`; by default that is the real path.
 *
 * A process that is killed while it writes leaves a file `NAME.….tmp` behind, which anybody may remove.
 *
 * @param database an open `better-sqlite3` or `node:sqlite` database, the same for all writers of the file; the caller keeps and closes it.
 */
export function fileGuard(database: GuardedDatabase, path: string, options: SqlGuardOptions = {}): FileGuard {
  checkName('path', path)
  const file = realPath(path)
  const guard = sqliteGuard(database, { resource: file, ...options })
  return {
    advance: (lease) => guard.advance(lease),
    async write(lease, data) {
      // Before the work, and so that the fence stands even if this process dies between the file and the database.
      guard.advance(lease)
      // Others may have the same process number, and even the same memory.
      const temporary = `${file}.${systemEnvironment().random.id()}.tmp`
      try {
        await writeWhole(temporary, data, await modeOf(file))
        guard.write(lease, () => {
          renameSync(temporary, file)
          syncFolder(dirname(file))
        })
      } catch (error) {
        await unlink(temporary).catch(() => {})
        throw error
      }
    },
  }
}

/** What is behind links, also while there is no such file yet. */
function realPath(path: string): string {
  const [folder, name] = [dirname(resolve(path)), basename(resolve(path))]
  for (const find of [() => realpathSync(path), () => join(realpathSync(folder), name)]) {
    try {
      return find()
    } catch {
      // Told when it is written.
    }
  }
  return join(folder, name)
}

/** Who may read it stays as it is. */
const modeOf = (path: string): Promise<number | undefined> =>
  stat(path).then(
    ({ mode }) => mode & 0o7777,
    () => undefined,
  )

async function writeWhole(path: string, data: string | Uint8Array, mode: number | undefined): Promise<void> {
  const file = await open(path, 'wx', mode)
  try {
    // What the process leaves out of all modes is not left out of this one.
    if (mode !== undefined) await file.chmod(mode)
    await file.writeFile(data)
    await file.sync()
  } finally {
    await file.close()
  }
}

/** The new name must be on the disk too. Windows cannot open a folder, and needs none of it. */
function syncFolder(path: string): void {
  if (process.platform === 'win32') return
  const folder = openSync(path, 'r')
  try {
    fsyncSync(folder)
  } finally {
    closeSync(folder)
  }
}
