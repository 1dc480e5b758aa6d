import type { Calendar } from '../../jobs/schedule/calendar.js'

/** The next run needs some time to get the key, perhaps on another host. */
const MIN_START_MS = 2_000

interface Timing {
  readonly catchUpMs: number
  /** The time from TERM to KILL. */
  readonly graceMs: number
}

/**
 * Returns when to terminate the background work of a command that exited at `exitedAt`, on the wall clock. The work
 * gets one period, however late its run began, unless the next run would then miss its catch-up window.
 */
export function backgroundDeadline(calendar: Calendar, exitedAt: number, { catchUpMs, graceMs }: Timing): number {
  const nextAt = calendar.next(exitedAt)
  const periodMs = nextAt - calendar.latest(exitedAt)
  const windowMs = Math.min(catchUpMs, calendar.next(nextAt) - nextAt)
  const spareMs = windowMs - graceMs - Math.max(MIN_START_MS, windowMs / 10)
  return Math.min(exitedAt + periodMs, nextAt + Math.max(0, Math.floor(spareMs)))
}
