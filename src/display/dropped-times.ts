/** Names the planned times that pauses have dropped. The history has no entry for them. */
import { type Gaps, gapsOf, mayHaveRun } from '../jobs/history/gaps.js'
import type { JobStatus } from '../jobs/history/status.js'
import type { Calendar } from '../jobs/schedule/calendar.js'
import { zoneOf } from './job-fields.js'
import { calendarOf } from './next-times.js'
import { fullTime } from './wall-time.js'

const MAX_NAMED = 10

/** Yields the times whose catch-up window a pause has overlapped, newest first, as far back as the history reaches. */
function* timesInPauses(calendar: Calendar, gaps: Gaps, wall: number): Generator<number> {
  const after = Math.max(gaps.plannedSince, gaps.completeSince)
  let upTo = wall
  for (const { from, to } of gaps.pauses) {
    for (let time = calendar.latest(Math.min(upTo, to - 1)); time > after; time = calendar.latest(upTo)) {
      if (Math.min(time + gaps.windowMs, calendar.next(time) - 1) < from) break
      yield time
      upTo = time - 1
    }
  }
}

/** Leaves out the times that have run, are queued or count as missed. `pauses` limits it to that many of the latest. */
export function describeDropped(job: JobStatus, wall: number, pauses?: number): string | undefined {
  const gaps = gapsOf(job)
  const calendar = gaps?.pauses[0] && calendarOf(job, wall)
  if (!gaps || !calendar) return undefined
  const isAccountedFor = (time: number) =>
    mayHaveRun(job, time) ||
    gaps.misses.some(({ slot, first = slot }) => first <= time && time <= slot) ||
    job.triggers?.some(({ plannedAt }) => +plannedAt === time)
  const times: number[] = []
  for (const time of timesInPauses(calendar, { ...gaps, pauses: gaps.pauses.slice(0, pauses) }, wall))
    if (!isAccountedFor(time) && times.push(time) > MAX_NAMED) break
  if (times.length === 0) return undefined
  const named = times.slice(0, MAX_NAMED).map((time) => fullTime(time, zoneOf(job)))
  const subject =
    times.length > MAX_NAMED
      ? `more than ${MAX_NAMED} planned times were dropped by a pause, and will not run; the last ${MAX_NAMED}`
      : `${times.length} planned ${times.length === 1 ? 'time was' : 'times were'} dropped by a pause, and will not run`
  return `${subject}: ${named.reverse().join(', ')}`
}
