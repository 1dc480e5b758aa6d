/** Names the times of an entry that stands for several missed ones. */
import { type MissedSpan, spansOf } from '../jobs/history/gaps.js'
import type { JobRun, JobStatus } from '../jobs/history/status.js'
import type { Calendar } from '../jobs/schedule/calendar.js'
import { BoundedMap } from '../util/bounded-map.js'
import { calendarOf } from './next-times.js'

/** Each rerun takes one of the history's ten entries, so the miss would leave it before any more were redone. */
const MAX_NAMED = 10
/** Computing a time takes about 0.25 ms, during which this process renews no lease. */
const MAX_COMPUTED = 1_000

const computed = new BoundedMap<string, readonly number[]>(64)

/** Returns the last ten at most, oldest first. */
export const missedTimes = (job: JobStatus, entry: JobRun): number[] =>
  spansOf(job, entry)
    .flatMap((span) => timesOf(job, span))
    .sort((a, b) => a - b)
    .slice(-MAX_NAMED)

function timesOf(job: JobStatus, span: MissedSpan): readonly number[] {
  const calendar = span.count > 1 && span.count <= MAX_COMPUTED && calendarOf(job, span.slot)
  if (!calendar) return [span.slot]
  const id = JSON.stringify([job.schedule, span])
  const times = computed.get(id) ?? reproduce(calendar, span) ?? [span.slot]
  computed.set(id, times)
  return times
}

/** Returns `undefined` unless the calendar has the recorded times, because another schedule may have missed them. */
function reproduce(calendar: Calendar, { slot, count, first, previous }: MissedSpan): number[] | undefined {
  if (first === undefined) return undefined
  const times: number[] = []
  for (let time = calendar.next(first - 1); time <= slot && times.length <= count; time = calendar.next(time))
    times.push(time)
  const hasEnds = times[0] === first && times.at(-1) === slot && (previous === undefined || times.at(-2) === previous)
  return hasEnds && times.length === count ? times.slice(-MAX_NAMED) : undefined
}
