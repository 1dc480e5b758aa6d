import { killGroup, listPids } from './cgroup.js'
import { environmentContains, type ProcessInfo, readProcess, scanProcesses } from './processes.js'
import { PsDescendants } from './ps.js'

/** The environment variable that identifies a command's descendants, even after they are reparented. */
export const COOKIE = 'HOLDFAST_TREE'

/** The number of consecutive scans that must find no new process before the result is considered complete. */
export const QUIET_SCANS = 2
/** Limits the scans that send STOP. Processes that fork faster than they are stopped are killed in several rounds. */
const MAX_STOP_SCANS = 20

/** Identifies a command. Also sent to the watchdog as JSON. */
export interface TreeRoot {
  /** `null` until the command has started. */
  readonly pid: number | null
  /** The start time in clock ticks since boot. `null` without `/proc`. */
  readonly started: number | null
  readonly cookie: string
  readonly ownGroup: boolean
  /** The directory of the command's control group, if it has one. */
  readonly cgroup: string | null
}

/**
 * A command and its descendants: the members of its own process group, session and control group, every process with
 * the cookie in its environment, and their children.
 *
 * Without a control group, a process escapes if, before any scan sees it, it starts a new session, loses its parent,
 * and either clears its environment or makes it unreadable by changing user.
 *
 * Without `/proc`, the members are the command's own process group or, if it has none, the descendants that `ps` shows.
 */
export class ProcessTree {
  readonly root: TreeRoot
  /** Start times by process ID. A process that was found once remains a member after its parent exits. */
  readonly #known = new Map<number, number>()
  readonly #ps: PsDescendants | null
  #groupIsOurs: boolean
  #isEmpty = false

  constructor(root: TreeRoot) {
    this.root = root
    this.#groupIsOurs = root.ownGroup && root.pid !== null
    this.#ps = root.started === null && !root.ownGroup && root.pid !== null ? new PsDescendants(root.pid) : null
  }

  /** Records the current members, so that they can still be found if they later detach from the command. */
  remember(): void {
    if (this.#ps) this.#ps.find()
    else this.members()
  }

  /** Whether signals reach the command but not its descendants, because neither `/proc` nor `ps` can list them. */
  get missesDescendants(): boolean {
    return this.#ps?.find() === null
  }

  /** Returns the live members, and calls `found` for each as soon as it is identified. */
  members(found: (each: ProcessInfo) => void = () => {}): ProcessInfo[] {
    return this.#tryScan(found) ?? []
  }

  /** Returns the live members and whether all have exited. Without `/proc`, only the latter is known. */
  scan(): { readonly seen: readonly ProcessInfo[]; readonly isGone: boolean } {
    const seen = this.#tryScan(() => {})
    return { seen: seen ?? [], isGone: seen ? seen.length === 0 : !this.#canScan && !this.#exists() }
  }

  /** Returns `null` if `/proc` is unavailable or file descriptors are exhausted. */
  #tryScan(found: (each: ProcessInfo) => void): ProcessInfo[] | null {
    const { started } = this.root
    if (started === null) return null
    try {
      return this.#scan(started, found)
    } catch {
      return null
    }
  }

  #scan(started: number, found: (each: ProcessInfo) => void): ProcessInfo[] {
    const members = new Map<number, ProcessInfo>()
    const add = (each: ProcessInfo) => {
      members.set(each.pid, each)
      this.#known.set(each.pid, each.started)
      found(each)
    }
    const grouped = new Set(this.root.cgroup === null ? [] : listPids(this.root.cgroup))
    const candidates = scanProcesses(started, (each) => {
      if (each.pid === process.pid) return
      if (grouped.has(each.pid) || members.has(each.parent) || this.#belongs(each)) add(each)
    })
    for (let grew = true; grew; ) {
      grew = false
      for (const each of candidates) {
        if (each.pid === process.pid || members.has(each.pid) || !members.has(each.parent)) continue
        add(each)
        grew = true
      }
    }
    const alive = new Set(candidates.map(({ pid }) => pid))
    for (const pid of this.#known.keys()) if (!alive.has(pid)) this.#known.delete(pid)
    return [...members.values()]
  }

  #belongs(each: ProcessInfo): boolean {
    const { pid, started, cookie } = this.root
    if (this.#known.get(each.pid) === each.started) return true
    if (each.pid === pid) return each.started === started
    if (this.#groupIsOurs && (each.group === pid || each.session === pid)) return true
    return environmentContains(each.pid, COOKIE, cookie)
  }

  /** Signals the command's process group, or each member individually if the group is shared with holdfast. */
  signal(signal: NodeJS.Signals): void {
    if (this.root.ownGroup) this.#signalGroup(signal)
    else if (this.#canScan) for (const member of this.members()) send(member, signal)
    else this.#signalListed(signal)
  }

  /** Signals the members that `ps` shows and returns their IDs. If it fails, signals only the command. */
  #signalListed(...signals: NodeJS.Signals[]): number[] {
    const pids = this.#ps?.find()
    for (const signal of signals) {
      if (pids) for (const pid of pids) tryKill(pid, signal)
      else this.signalCommand(signal)
    }
    return pids ?? []
  }

  /** Signals the command but not its descendants. */
  signalCommand(signal: NodeJS.Signals): void {
    const { pid, started } = this.root
    if (pid !== null && (started === null || isSameProcess(pid, started))) tryKill(pid, signal)
  }

  /** Sends TERM to every member, even outside the process group, then CONT so that stopped ones can handle it. */
  terminate(): void {
    if (this.#ps) return void this.#signalListed('SIGTERM', 'SIGCONT')
    const members = this.members()
    for (const signal of ['SIGTERM', 'SIGCONT'] as const) {
      if (!this.#canScan) this.signal(signal)
      else for (const member of members) send(member, signal)
    }
  }

  /**
   * Kills every member that can be found. Members are first stopped, until two consecutive scans find no new one: a
   * stopped process cannot fork or orphan its children, so none escapes between scans. The caller must scan again
   * afterwards and repeat until no member is left.
   */
  kill(): void {
    if (this.root.cgroup !== null) killGroup(this.root.cgroup)
    if (this.#ps) return this.#killListed()
    const stopped = new Map<string, ProcessInfo>()
    if (this.root.ownGroup) this.#signalGroup('SIGSTOP')
    // Stop the known members without waiting for a scan.
    for (const [pid, started] of this.#known) send({ pid, started }, 'SIGSTOP')
    let quiet = 0
    for (let scan = 0; scan < MAX_STOP_SCANS && quiet < QUIET_SCANS; scan++) {
      const before = stopped.size
      if (this.root.ownGroup) this.#signalGroup('SIGSTOP')
      this.members((each) => {
        send(each, 'SIGSTOP')
        stopped.set(`${each.pid} ${each.started}`, each)
      })
      quiet = stopped.size === before ? quiet + 1 : 0
    }
    if (this.root.ownGroup) this.#signalGroup('SIGKILL')
    for (const each of stopped.values()) send(each, 'SIGKILL')
    for (const [pid, started] of this.#known) send({ pid, started }, 'SIGKILL')
  }

  /** Like {@link kill}, without `/proc` or a process group. */
  #killListed(): void {
    const stopped = new Set<number>()
    for (let scan = 0, before = -1; scan < MAX_STOP_SCANS && stopped.size > before; scan++) {
      before = stopped.size
      for (const pid of this.#signalListed('SIGSTOP')) stopped.add(pid)
    }
    if (stopped.size === 0) this.#signalListed('SIGKILL')
    for (const pid of stopped) tryKill(pid, 'SIGKILL')
  }

  /** Call this once the command is reaped. An empty group's ID can be reused, so it must no longer be signalled. */
  commandEnded(): void {
    this.#ps?.commandEnded()
    const left = this.#tryScan(() => {})
    if (!left) return
    this.#isEmpty = left.length === 0
    const { pid } = this.root
    if (!left.some((each) => each.group === pid || each.session === pid)) this.#groupIsOurs = false
  }

  /** Whether a member remains in the session of a command that has exited. A daemon has left that session. */
  hasBackgroundWork(): boolean {
    if (this.#isEmpty) return false
    const { seen, isGone } = this.scan()
    if (seen.length === 0) return !isGone
    const session = this.root.ownGroup ? this.root.pid : readProcess(process.pid)?.session
    return seen.some((each) => each.session === session)
  }

  /** Returns the members that outlived the command. An empty tree cannot grow, so it is not scanned again. */
  leftBehind(): readonly ProcessInfo[] {
    return this.#isEmpty ? [] : this.members()
  }

  #signalGroup(signal: NodeJS.Signals): void {
    if (this.#groupIsOurs && this.root.pid !== null) tryKill(-this.root.pid, signal)
  }

  /** Asks `ps`, or else tests for the process or its group with signal 0, for which zombies count as existing. */
  #exists(): boolean {
    const listed = this.#ps?.find()
    if (listed) return listed.length > 0
    const { pid, ownGroup } = this.root
    try {
      if (pid !== null) process.kill(ownGroup ? -pid : pid, 0)
      return pid !== null
    } catch (error) {
      return (error as NodeJS.ErrnoException).code !== 'ESRCH'
    }
  }

  get #canScan(): boolean {
    return this.root.started !== null
  }
}

/** Signals a process unless its ID has been reused since it was found. */
function send({ pid, started }: Pick<ProcessInfo, 'pid' | 'started'>, signal: NodeJS.Signals): void {
  if (isSameProcess(pid, started)) tryKill(pid, signal)
}

/** Compares start times. If `/proc` cannot be read, assumes that the recently seen process is unchanged. */
function isSameProcess(pid: number, started: number): boolean {
  try {
    return readProcess(pid)?.started === started
  } catch {
    return true
  }
}

function tryKill(pid: number, signal: NodeJS.Signals): void {
  try {
    process.kill(pid, signal)
  } catch {
    // The process has exited or belongs to another user. Survivors are reported later.
  }
}
