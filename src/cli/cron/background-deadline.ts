import type { Calendar } from '../../jobs/schedule/calendar.js'

/** The next run needs some time to get the key, perhaps on another host. */
const MIN_START_MS = 2_000

interface Timing {
  /** When the command started, on the wall clock. */
  readonly startedAt: number
  readonly catchUpMs: number
  /** The time from TERM to KILL. */
  readonly graceMs: number
}

/**
 * Returns when to terminate the background work of a command that exited at `exitedAt`, on the wall clock. The work
 * gets one period, however late its run began, unless the next run would then miss its catch-up window.
 */
export function backgroundDeadline(calendar: Calendar, exitedAt: number, timing: Timing): number {
  const { startedAt } = timing
  const dueAt = calendar.next(startedAt)
  // If only a late start took the command past a planned time, that time is the next run. Earlier background work
  // causes such starts, so passing over it would miss times again and again.
  const isDueFromDelay = dueAt <= exitedAt && exitedAt - startedAt < dueAt - calendar.latest(startedAt)
  if (isDueFromDelay && exitedAt < makeWayAt(calendar, dueAt, timing)) return makeWayAt(calendar, dueAt, timing)
  const nextAt = calendar.next(exitedAt)
  const periodMs = nextAt - calendar.latest(exitedAt)
  return Math.min(exitedAt + periodMs, makeWayAt(calendar, nextAt, timing))
}

/** Returns the last moment at which terminating the work lets the run for `plannedAt` start. */
function makeWayAt(calendar: Calendar, plannedAt: number, { catchUpMs, graceMs }: Timing): number {
  const windowMs = Math.min(catchUpMs, calendar.next(plannedAt) - plannedAt)
  const spareMs = windowMs - graceMs - Math.max(MIN_START_MS, windowMs / 10)
  return plannedAt + Math.max(0, Math.floor(spareMs))
}
