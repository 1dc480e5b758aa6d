/** The clocks of the host, as opposed to those of this process. */
import { readdirSync, readFileSync, readlinkSync } from 'node:fs'
import { uptime } from 'node:os'
import { ENGINE } from './engine.js'
import type { Libc } from './libc.js'
import { readStat } from './process-stat.js'
import { monotonic, SuspendMeter } from './system-clock.js'

/**
 * A clock that is shared by the processes of one host. Processes with the same `identity` read the same clock; `null`
 * means that the clock cannot be identified. It may stop during system suspend.
 */
export interface HostClock {
  readonly identity: string | null
  /** Set if the runtime has no such clock. Readings then mean nothing to another process or thread. */
  readonly isPrivate?: boolean
  now(): number
}

/** Bun and Deno report the host's uptime in whole seconds. */
export const UPTIME_RESOLUTION_MS = 1_000

/** Returns the time since boot, including system suspend. */
export const uptimeMs = (): number => uptime() * 1000

const hrtime = process.hrtime.bigint.bind(process.hrtime)
const readHrtime = (): number => Number(hrtime() / 1000n) / 1000

const readText = (path: string): string | null => {
  try {
    return readFileSync(path, 'latin1')
  } catch {
    return null
  }
}

/** Only Node.js is known to return the system's clock. Its imitations start counting with each process or thread. */
const isHrtimeShared = (): boolean => ENGINE === 'node' && readHrtime() - process.uptime() * 1000 > 1

/**
 * Returns CLOCK_MONOTONIC, which is shared by all processes with the same kernel and time namespace. The boot ID and
 * the namespace's offsets identify it. The namespace's inode number would not, because the kernel reuses those.
 */
export function systemHostClock(libc: Libc | null): HostClock {
  if (!libc && !isHrtimeShared()) return { identity: null, isPrivate: true, now: monotonic }
  const boot = readText('/proc/sys/kernel/random/boot_id')?.trim()
  const offsets = readText('/proc/self/timens_offsets')?.trim().replace(/\s+/g, ' ') ?? 'no time namespaces'
  const identity = process.platform === 'linux' && boot ? `${boot} ${offsets}` : null
  return { identity, now: libc?.monotonic ?? readHrtime }
}

/** Returns null if the boot clock cannot be read reliably. */
export function systemSuspendMeter(libc: Libc | null): SuspendMeter | null {
  if (libc) return new SuspendMeter(libc.boot, monotonic)
  if (process.platform !== 'linux') return null
  try {
    // Node.js reports the uptime even if this process cannot read these files, but then perhaps in whole seconds.
    if (ENGINE === 'node' && ['/proc/uptime', '/proc/self/stat'].every(readText))
      return isBootClockReliable() ? new SuspendMeter(uptimeMs, monotonic) : null
    return uptimeMs() > 0 ? new SuspendMeter(uptimeMs, monotonic, UPTIME_RESOLUTION_MS) : null
  } catch {
    return null
  }
}

/**
 * Checks that `/proc/uptime` shows the kernel's boot clock; containers that use lxcfs virtualize it. Thread start times
 * always use the real boot clock, and Node.js starts its worker threads at startup. Their start time plus the process's
 * uptime must therefore match the file, to within a second.
 */
function isBootClockReliable(): boolean {
  // `process.pid` would be wrong if /proc belongs to a different PID namespace.
  const main = readlinkSync('/proc/self')
  const starts = readdirSync('/proc/self/task')
    .filter((task) => task !== main)
    .map((task) => Number(readStat(`/proc/self/task/${task}`)?.started) * 10)
  const workersStarted = Math.min(...starts)
  const expected = workersStarted + process.uptime() * 1000
  return Math.abs(uptimeMs() - expected) < 1000
}
