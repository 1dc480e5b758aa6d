/** Control groups, version 2 (cgroups(7), and cgroup.kill, cgroup.procs in the kernel's cgroup-v2 document). */
import { accessSync, constants, mkdirSync, readdirSync, readFileSync, rmdirSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { CliError, EXIT, usageError } from '../exit.js'

const RELEASE_PASSES = 5

/**
 * A control group for one command. Descendants inherit the group and cannot leave it without write access to another
 * one, so the kernel can kill them all at once.
 */
export class Cgroup {
  readonly directory: string
  readonly #parent: string

  /** @throws CliError (exit 64) if a usable group cannot be created. */
  constructor(name: string) {
    this.#parent = findOwnDirectory()
    this.directory = join(this.#parent, `holdfast-${name}`)
    try {
      mkdirSync(this.directory)
    } catch (error) {
      throw unavailableError(`cannot create a control group under ${this.#parent}`, error)
    }
    try {
      accessSync(join(this.directory, 'cgroup.kill'), constants.W_OK)
      this.runInside(() => {})
    } catch (error) {
      this.remove()
      const cause = error instanceof Error ? (error.cause ?? error) : error
      throw unavailableError(
        'cannot move a process into a new control group, or use cgroup.kill, which needs Linux 5.14',
        cause,
      )
    }
  }

  /** Moves this process into the group while `work` runs, so that processes spawned by `work` start there. */
  runInside<T>(work: () => T): T {
    try {
      moveTo(this.directory)
    } catch (error) {
      throw Object.assign(new Error(`cannot enter ${this.directory}`, { cause: error }), { code: 'no control group' })
    }
    try {
      return work()
    } finally {
      try {
        moveTo(this.#parent)
      } catch {
        // This process stays in the group. killGroup() detects that, and the members are killed individually instead.
      }
    }
  }

  /** Moves the remaining processes to holdfast's own group. They may fork meanwhile. */
  releaseProcesses(): void {
    for (let pass = 0; pass < RELEASE_PASSES; pass++)
      for (const pid of listPids(this.directory)) {
        try {
          moveTo(this.#parent, pid)
        } catch {
          // The process has exited.
        }
      }
  }

  remove(): void {
    removeGroup(this.directory)
  }
}

/** Removes the group if it is empty. */
export function removeGroup(directory: string): void {
  try {
    rmdirSync(directory)
  } catch {
    // The caller reports any remaining processes.
  }
}

/** Returns the IDs of all processes in the group and its subgroups. */
export function listPids(directory: string): number[] {
  try {
    const here = readFileSync(join(directory, 'cgroup.procs'), 'latin1').split('\n').filter(Boolean).map(Number)
    const below = readdirSync(directory, { withFileTypes: true }).filter((entry) => entry.isDirectory())
    return [...here, ...below.flatMap(({ name }) => listPids(join(directory, name)))]
  } catch {
    return []
  }
}

/** Kills every process in the group, including those being forked. Does nothing if this process is a member. */
export function killGroup(directory: string): void {
  if (listPids(directory).includes(process.pid)) return
  try {
    writeFileSync(join(directory, 'cgroup.kill'), '1')
  } catch {
    // The group has already been removed.
  }
}

const moveTo = (directory: string, pid = 0): void => writeFileSync(join(directory, 'cgroup.procs'), String(pid))

/** Returns this process's directory in the cgroup v2 hierarchy. */
function findOwnDirectory(): string {
  try {
    const path = /^0::(.*)$/m.exec(readFileSync('/proc/self/cgroup', 'latin1'))?.[1]
    const mount = /^\S+ (\S+) cgroup2 /m.exec(readFileSync('/proc/self/mounts', 'latin1'))?.[1]
    if (path !== undefined && mount !== undefined) return join(mount, path)
  } catch (error) {
    throw unavailableError('this system has no control groups', error)
  }
  throw usageError('--cgroup is not available: no cgroup v2 hierarchy is mounted; omit the option')
}

const unavailableError = (what: string, error: unknown): CliError =>
  new CliError(
    `--cgroup is not available: ${what} (${(error as NodeJS.ErrnoException).code ?? error}); ` +
      'have systemd delegate a control group (Delegate=yes), or omit the option',
    { exitCode: EXIT.usage, cause: error },
  )
