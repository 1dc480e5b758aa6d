/** Finds the planned times that an earlier schedule of the job left behind when another took over. */
import { takenOverAt } from '../history/deadline.js'
import type { Registration } from '../history/format.js'
import type { HistoryRecord } from '../history/record.js'
import { Calendar } from './calendar.js'

export interface Predecessor {
  readonly registration: Registration
  readonly calendar: Calendar
  /** Its later times are no longer planned. */
  readonly until: number
}

/** Returns the other schedules that have not accounted for a time up to `takeover`. */
export function predecessorsOf(record: HistoryRecord, own: Calendar, takeover: number, wallMs: number): Predecessor[] {
  return record.schedules.flatMap((registration) => {
    const until = Math.min(takeover, takenOverAt(registration, record.schedules, wallMs))
    if (registration === record.registration(own) || registration.next > until) return []
    try {
      return [{ registration, calendar: Calendar.of(registration.cron, registration.timeZone, wallMs), until }]
    } catch {
      // A later release may accept more expressions.
      return []
    }
  })
}

/** Returns the latest time before the takeover if a predecessor planned it too, and has not finished with it. */
export function inheritedTime(record: HistoryRecord, own: Calendar, takeover: number, wallMs: number) {
  const plannedAt = own.latest(takeover)
  const pending = predecessorsOf(record, own, takeover, wallMs).map(({ calendar, until }) => calendar.latest(until))
  const mayBeRetried = record.schedules.length > 0 && record.attemptsAt(plannedAt) > 0
  // The takeover would move to before a later time, which nobody would then account for.
  if (pending.some((each) => each > plannedAt)) return undefined
  return mayBeRetried || pending.includes(plannedAt) ? plannedAt : undefined
}
