/**
 * Determines, through `kill` and `/proc`, whether a holder's processes are dead. Unless that is certain, the holder
 * counts as alive and its lease lasts until it expires.
 */

import { readFileSync, readlinkSync } from 'node:fs'
import { hasEnded, type ProcessStat, readStat } from '../../runtime/process-stat.js'
import type { Life } from '../../store.js'

/** The processes that a lease is tied to, as stored in its `life` column. */
export interface RecordedLife {
  /** Identifies the boot and the time namespace, on which process start times depend. */
  readonly host: string
  /** The PID namespace that the PIDs belong to. */
  readonly pidNamespace: string
  readonly processes: readonly { readonly pid: number; readonly started: string }[]
}

/** The host clock identity and PID namespace of the observing process. */
export interface Viewpoint {
  readonly host: string
  readonly pidNamespace: string
}

/** `gone`: the PID does not exist. `hidden`: it may exist, but its details are unknown (for example, `hidepid`). */
export type ProcessView = 'gone' | 'hidden' | Pick<ProcessStat, 'started' | 'state' | 'threads'>

function isDead(started: string, view: ProcessView): boolean {
  if (view === 'gone') return true
  if (view === 'hidden') return false
  if (view.started !== started) return true
  return hasEnded(view)
}

/**
 * Whether the holder shares the observer's boot, time namespace and PID namespace. The kernel reuses a namespace's
 * inode number, but only after all of its processes have died.
 */
export function isVisible(life: RecordedLife | null, from: Viewpoint | null): life is RecordedLife {
  if (!life || !from || life.processes.length === 0) return false
  return life.host === from.host && life.pidNamespace === from.pidNamespace
}

/** Whether every recorded process is certainly dead. */
export function areAllDead(
  life: RecordedLife | null,
  from: Viewpoint | null,
  inspect: (pid: number) => ProcessView,
): boolean {
  return isVisible(life, from) && life.processes.every(({ pid, started }) => isDead(started, inspect(pid)))
}

export function encodeLife(life: RecordedLife | null): string | null {
  if (!life) return null
  return JSON.stringify([life.host, life.pidNamespace, ...life.processes.map(({ pid, started }) => [pid, started])])
}

/** Returns null for malformed text, so that the lease is not freed early. */
export function decodeLife(text: string | null): RecordedLife | null {
  if (text === null) return null
  try {
    const [host, pidNamespace, ...rest] = JSON.parse(text) as unknown[]
    if (typeof host !== 'string' || typeof pidNamespace !== 'string') return null
    const processes = rest.map((entry) => {
      const [pid, started] = entry as unknown[]
      if (!isPid(pid) || typeof started !== 'string') throw new TypeError('invalid process entry')
      return { pid, started }
    })
    return { host, pidNamespace, processes }
  } catch {
    return null
  }
}

/** Excludes zero and negative numbers, which `kill` treats as process groups. */
const isPid = (value: unknown): value is number => Number.isInteger(value) && (value as number) > 0

/**
 * Returns null if PIDs cannot be checked reliably: on systems other than Linux, or if `/proc` belongs to a different
 * PID namespace (`unshare --pid` without remounting it).
 */
export function currentViewpoint(host: string | null): Viewpoint | null {
  if (host === null || process.platform !== 'linux') return null
  try {
    if (Number.parseInt(readFileSync('/proc/self/stat', 'latin1'), 10) !== process.pid) return null
    // NSpid lists one PID per namespace, from that of /proc down to this process's.
    const pids = /^NSpid:\s*(.*)$/m.exec(readFileSync('/proc/self/status', 'latin1'))?.[1]
    if (pids !== undefined && pids !== String(process.pid)) return null
    return { host, pidNamespace: readlinkSync('/proc/self/ns/pid') }
  } catch {
    return null
  }
}

/** Checks only whether the PID exists, which takes one system call. */
export function checkPid(pid: number): 'gone' | 'hidden' {
  try {
    process.kill(pid, 0)
  } catch (error) {
    if ((error as NodeJS.ErrnoException).code === 'ESRCH') return 'gone'
  }
  return 'hidden'
}

export function inspectProcess(pid: number): ProcessView {
  if (checkPid(pid) === 'gone') return 'gone'
  // An unreadable process may be alive: hidepid hides the /proc entries of other users.
  try {
    return readStat(`/proc/${pid}`) ?? 'hidden'
  } catch {
    return 'hidden'
  }
}

/** Returns null if a start time is unavailable, because a reused PID could then not be detected. */
export function recordLife(life: Life, from: Viewpoint | null): RecordedLife | null {
  if (life === 'outlives-process' || !from || life.pids.length === 0) return null
  const processes: { pid: number; started: string }[] = []
  for (const pid of life.pids) {
    const view = isPid(pid) ? inspectProcess(pid) : 'hidden'
    if (view === 'gone' || view === 'hidden') return null
    processes.push({ pid, started: view.started })
  }
  return { ...from, processes }
}
