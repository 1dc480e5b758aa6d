import type { JobStatus } from '../jobs/history/status.js'
import { Calendar } from '../jobs/schedule/calendar.js'

/** Returns up to `count` planned times after `wall`. */
export function nextTimes({ schedule, nextRunAt }: JobStatus, wall: number, count: number): Date[] {
  if (!schedule || !('cron' in schedule)) return []
  try {
    const calendar = Calendar.of(schedule.cron, schedule.timeZone, wall)
    const times = [wall]
    while (times.length <= count) times.push(calendar.next(times.at(-1) as number))
    return times.slice(1).map((time) => new Date(time))
  } catch {
    // The scheduler may know a time zone or a syntax that this process does not.
    return nextRunAt ? [nextRunAt] : []
  }
}
