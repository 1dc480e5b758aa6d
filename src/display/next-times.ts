import type { JobStatus } from '../jobs/history/status.js'
import { Calendar } from '../jobs/schedule/calendar.js'

export function calendarOf({ schedule }: JobStatus, wall: number): Calendar | undefined {
  try {
    return schedule && 'cron' in schedule ? Calendar.of(schedule.cron, schedule.timeZone, wall) : undefined
  } catch {
    // The scheduler may know a time zone or a syntax that this process does not.
    return undefined
  }
}

/** Returns up to `count` planned times after `wall`. */
export function nextTimes(job: JobStatus, wall: number, count: number): Date[] {
  const calendar = calendarOf(job, wall)
  return calendar?.nextTimes(wall, count) ?? (job.nextRunAt ? [job.nextRunAt] : [])
}
