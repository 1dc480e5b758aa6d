/** Reads process information from `/proc`. Linux only. */
import { accessSync, constants, readdirSync, readFileSync, readlinkSync } from 'node:fs'
import { hasEnded, type ProcessStat, readStat } from '../../runtime/process-stat.js'

export interface ProcessInfo extends Omit<ProcessStat, 'started'> {
  readonly pid: number
  /** The start time in clock ticks since boot. */
  readonly started: number
  readonly alive: boolean
}

export const formatProcess = ({ name, pid }: ProcessInfo): string => `${name} (pid ${pid})`

export function readProcess(pid: number): ProcessInfo | null {
  const stat = readStat(`/proc/${pid}`)
  return stat && { ...stat, pid, started: Number(stat.started), alive: !hasEnded(stat) }
}

/** The unit of start times. */
export const TICK_MS = 10

/** Whether the process will act on the signal. A stopped process without a handler just dies, if it ever continues. */
export function reactsTo({ state, ignoredSignals, caughtSignals }: ProcessInfo, signal: number): boolean {
  const bit = 1 << (signal - 1)
  return (ignoredSignals & bit) === 0 && (state !== 'T' || (caughtSignals & bit) !== 0)
}

/** Returns false for a process that has exited or belongs to another user. */
export function maySignal({ pid }: ProcessInfo): boolean {
  try {
    return process.kill(pid, 0)
  } catch {
    return false
  }
}

/** Whether a process that was seen earlier still runs. If `/proc` cannot be read, assumes that it does. */
export function isStillRunning({ pid, started }: ProcessInfo): boolean {
  try {
    const now = readProcess(pid)
    return now?.started === started && now.alive
  } catch {
    return true
  }
}

/** Limits how often one scan catches up with newly allocated process IDs. */
const MAX_CATCH_UP_ROUNDS = 100

/**
 * Returns the live processes that started at or after `since`, and calls `found` for each as soon as it is read.
 *
 * A directory listing alone misses the child of a process that forks and exits during the scan. IDs are allocated in
 * sequence, so the scan also reads those allocated while it ran, until there are no new ones.
 */
export function scanProcesses(since: number, found: (each: ProcessInfo) => void = () => {}): ProcessInfo[] {
  const seen = new Map<number, ProcessInfo>()
  const visit = (pid: number) => {
    const info = readProcess(pid)
    if (!info?.alive || info.started < since) return
    seen.set(pid, info)
    found(info)
  }
  let upTo = readLastPid()
  for (const entry of readdirSync('/proc')) if (/^\d+$/.test(entry)) visit(Number(entry))
  for (let round = 0; upTo !== null && round < MAX_CATCH_UP_ROUNDS; round++) {
    const last = readLastPid()
    if (last === null || last === upTo) break
    // A lower ID means that the counter has wrapped around.
    for (let pid = last < upTo ? 1 : upTo + 1; pid <= last; pid++) if (!seen.has(pid)) visit(pid)
    upTo = last
  }
  return [...seen.values()]
}

/** Returns the most recently allocated process or thread ID in this PID namespace. */
function readLastPid(): number | null {
  try {
    const last = Number(readFileSync('/proc/loadavg', 'latin1').trim().split(' ')[4])
    return Number.isInteger(last) && last > 0 ? last : null
  } catch {
    return null
  }
}

/** How often to read an empty environment. It appears empty for a fraction of a millisecond during exec. */
const ENVIRON_READ_ATTEMPTS = 20

/** Returns the words of the process's space-separated variable `name`, or none if its environment is unreadable. */
export function environmentWords(pid: number, name: string): string[] {
  try {
    let text = ''
    for (let attempt = 0; text === '' && attempt < ENVIRON_READ_ATTEMPTS; attempt++)
      text = readFileSync(`/proc/${pid}/environ`, 'latin1')
    return text
      .split('\0')
      .flatMap((each) => (each.startsWith(`${name}=`) ? each.slice(name.length + 1).split(' ') : []))
  } catch {
    return []
  }
}

/** Whether `/proc` can be read and belongs to this process's PID namespace. */
export function canSeeProcesses(): boolean {
  try {
    accessSync('/proc', constants.R_OK)
    return readlinkSync('/proc/self') === String(process.pid)
  } catch {
    return false
  }
}
