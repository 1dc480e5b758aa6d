/** Reads process information from `/proc`. Linux only. */
import { readdirSync, readFileSync, readlinkSync } from 'node:fs'
import { hasEnded, type ProcessStat, readStat } from '../../runtime/process-stat.js'

export interface ProcessInfo extends Omit<ProcessStat, 'started'> {
  readonly pid: number
  /** The start time in clock ticks since boot. */
  readonly started: number
  readonly alive: boolean
}

export const nameOf = ({ name, pid }: ProcessInfo): string => `${name} (pid ${pid})`

export function readProcess(pid: number): ProcessInfo | null {
  const stat = readStat(`/proc/${pid}`)
  return stat && { ...stat, pid, started: Number(stat.started), alive: !hasEnded(stat) }
}

/** Limits how often one scan catches up with newly allocated process IDs. */
const CHASES = 100

/**
 * Returns the live processes that started at or after `since`, and calls `found` for each as soon as it is read.
 *
 * A directory listing alone misses the child of a process that forks and exits during the scan. IDs are allocated in
 * sequence, so the scan also reads those allocated while it ran, until there are no new ones.
 */
export function processesSince(since: number, found: (each: ProcessInfo) => void = () => {}): ProcessInfo[] {
  const seen = new Map<number, ProcessInfo>()
  const look = (pid: number) => {
    const info = readProcess(pid)
    if (!info?.alive || info.started < since) return
    seen.set(pid, info)
    found(info)
  }
  let upTo = lastNumber()
  for (const entry of readdirSync('/proc')) if (/^\d+$/.test(entry)) look(Number(entry))
  for (let chase = 0; upTo !== null && chase < CHASES; chase++) {
    const last = lastNumber()
    if (last === null || last === upTo) break
    // A lower ID means that the counter has wrapped around.
    for (let pid = last < upTo ? 1 : upTo + 1; pid <= last; pid++) if (!seen.has(pid)) look(pid)
    upTo = last
  }
  return [...seen.values()]
}

/** Returns the most recently allocated process or thread ID in this PID namespace. */
function lastNumber(): number | null {
  try {
    const last = Number(readFileSync('/proc/loadavg', 'latin1').trim().split(' ')[4])
    return Number.isInteger(last) && last > 0 ? last : null
  } catch {
    return null
  }
}

/** How often to read an empty environment. It appears empty for a fraction of a millisecond during exec. */
const EXEC_LOOKS = 20

/** Whether the process's space-separated variable `name` contains `word`. False if its environment is unreadable. */
export function environmentHolds(pid: number, name: string, word: string): boolean {
  try {
    let text = ''
    for (let look = 0; text === '' && look < EXEC_LOOKS; look++) text = readFileSync(`/proc/${pid}/environ`, 'latin1')
    return text.split('\0').some(
      (each) =>
        each.startsWith(`${name}=`) &&
        each
          .slice(name.length + 1)
          .split(' ')
          .includes(word),
    )
  } catch {
    return false
  }
}

/** Whether `/proc` exists and belongs to this process's PID namespace. */
export function canSeeProcesses(): boolean {
  try {
    return readlinkSync('/proc/self') === String(process.pid)
  } catch {
    return false
  }
}
