/** Finds a command's descendants on systems without `/proc`, such as macOS. */
import { spawnSync } from 'node:child_process'

/** `ps` blocks the event loop, so a hung one must not delay the signals for long. */
const PS_TIMEOUT_MS = 2_000
const PS_OUTPUT_BYTES = 64 * 1024 * 1024

interface Listed {
  readonly pid: number
  readonly parent: number
  /** The start time as `ps` prints it. It tells a process from a later one with the same ID. */
  readonly started: string
}

/** Follows parent links from the command. A process that was found once remains a member after its parent exits. */
export class PsDescendants {
  /** `null` after the first listing, or once the command is reaped, because its ID can then be reused. */
  #root: number | null
  #known = new Map<number, string>()

  constructor(root: number) {
    this.#root = root
  }

  commandEnded(): void {
    this.#root = null
  }

  /** Returns the IDs of the command and its live descendants, or `null` if `ps` fails. */
  find(): number[] | null {
    if (this.#root === null && this.#known.size === 0) return []
    const listed = listProcesses()
    if (!listed) return null
    const members = new Map<number, string>()
    for (let before = -1; members.size > before;) {
      before = members.size
      for (const { pid, parent, started } of listed)
        if (pid === this.#root || this.#known.get(pid) === started || members.has(parent)) members.set(pid, started)
    }
    this.#root = null
    this.#known = members
    return [...members.keys()]
  }
}

function listProcesses(): Listed[] | null {
  const columns = ['pid=', 'ppid=', 'stat=', 'lstart='].flatMap((column) => ['-o', column])
  const { pid, status, stdout } = spawnSync('/bin/ps', ['-A', ...columns], {
    encoding: 'latin1',
    env: { LC_ALL: 'C', TZ: 'UTC' },
    stdio: ['ignore', 'pipe', 'ignore'],
    timeout: PS_TIMEOUT_MS,
    killSignal: 'SIGKILL',
    maxBuffer: PS_OUTPUT_BYTES,
  })
  if (status !== 0) return null
  const listed = [...stdout.matchAll(/^ *(\d+) +(\d+) +[^Z ]\S* +(.+)$/gm)].map(([, id, parent, started = '']) => ({
    pid: Number(id),
    parent: Number(parent),
    started: started.trim(),
  }))
  // A ps that does not list itself as this process's child shows the IDs of another PID namespace.
  return listed.some((each) => each.pid === pid && each.parent === process.pid) ? listed : null
}
