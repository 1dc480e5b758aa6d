/** Control groups, version 2 (cgroups(7), and cgroup.kill, cgroup.procs in the kernel's cgroup-v2 document). */
import { accessSync, constants, mkdirSync, readdirSync, readFileSync, rmdirSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { CliError, EXIT, usageError } from '../exit.js'

/**
 * A control group for one command. Descendants inherit the group and cannot leave it without write access to another
 * one, so the kernel can kill them all at once.
 */
export class Cgroup {
  readonly folder: string
  readonly #home: string

  /** @throws CliError (exit 64) if a usable group cannot be created. */
  constructor(name: string) {
    this.#home = ownFolder()
    this.folder = join(this.#home, `holdfast-${name}`)
    try {
      mkdirSync(this.folder)
    } catch (error) {
      throw refused(`cannot create a control group under ${this.#home}`, error)
    }
    try {
      accessSync(join(this.folder, 'cgroup.kill'), constants.W_OK)
      this.within(() => {})
    } catch (error) {
      this.remove()
      const cause = error instanceof Error ? (error.cause ?? error) : error
      throw refused('cannot move a process into a new control group, or use cgroup.kill, which needs Linux 5.14', cause)
    }
  }

  /** Moves this process into the group while `work` runs, so that processes spawned by `work` start there. */
  within<T>(work: () => T): T {
    try {
      moveTo(this.folder)
    } catch (error) {
      throw Object.assign(new Error(`cannot enter ${this.folder}`, { cause: error }), { code: 'no control group' })
    }
    try {
      return work()
    } finally {
      try {
        moveTo(this.#home)
      } catch {
        // This process stays in the group. killGroup() detects that, and the members are killed individually instead.
      }
    }
  }

  remove(): void {
    removeGroup(this.folder)
  }
}

/** Removes the group if it is empty. */
export function removeGroup(folder: string): void {
  try {
    rmdirSync(folder)
  } catch {
    // The caller reports any remaining processes.
  }
}

/** Returns the IDs of all processes in the group and its subgroups. */
export function pidsIn(folder: string): number[] {
  try {
    const here = readFileSync(join(folder, 'cgroup.procs'), 'latin1').split('\n').filter(Boolean).map(Number)
    const below = readdirSync(folder, { withFileTypes: true }).filter((entry) => entry.isDirectory())
    return [...here, ...below.flatMap(({ name }) => pidsIn(join(folder, name)))]
  } catch {
    return []
  }
}

/** Kills every process in the group, including those being forked. Does nothing if this process is a member. */
export function killGroup(folder: string): void {
  if (pidsIn(folder).includes(process.pid)) return
  try {
    writeFileSync(join(folder, 'cgroup.kill'), '1')
  } catch {
    // The group has already been removed.
  }
}

const moveTo = (folder: string): void => writeFileSync(join(folder, 'cgroup.procs'), '0')

/** Returns this process's directory in the cgroup v2 hierarchy. */
function ownFolder(): string {
  try {
    const path = /^0::(.*)$/m.exec(readFileSync('/proc/self/cgroup', 'latin1'))?.[1]
    const mount = /^\S+ (\S+) cgroup2 /m.exec(readFileSync('/proc/self/mounts', 'latin1'))?.[1]
    if (path !== undefined && mount !== undefined) return join(mount, path)
  } catch (error) {
    throw refused('this system has no control groups', error)
  }
  throw usageError('--cgroup is not available: no cgroup v2 hierarchy is mounted; omit the option')
}

const refused = (what: string, error: unknown): CliError =>
  new CliError(
    `--cgroup is not available: ${what} (${(error as NodeJS.ErrnoException).code ?? error}); ` +
      'have systemd delegate a control group (Delegate=yes), or omit the option',
    { exitCode: EXIT.usage, cause: error },
  )
