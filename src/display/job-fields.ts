import { formatExactDuration } from '../connect/duration.js'
import type { JobRun, JobStatus } from '../jobs/history/status.js'
import { formatDuration } from '../util/format-duration.js'
import { exactTime } from './wall-time.js'

/** The zone in which the times of a job are shown. Without one, they are local. */
export const zoneOf = ({ schedule }: JobStatus): string | undefined => schedule?.timeZone

/** The times that a long run causes to be missed are newer entries than the run itself. */
export const currentOrLastRun = ({ runs }: JobStatus): JobRun | undefined =>
  runs.find(({ outcome }) => outcome === 'running') ?? runs[0]

export function formatRunDuration({ outcome, attempt, startedAt, endedAt }: JobRun, wall: number): string | undefined {
  const end = outcome === 'running' ? wall : endedAt
  return startedAt && attempt && end ? formatDuration(+end - +startedAt) : undefined
}

export function formatSchedule({ schedule }: JobStatus): string | undefined {
  if (!schedule) return undefined
  const rule = 'cron' in schedule ? schedule.cron : `every ${formatExactDuration(schedule.everyMs)}`
  return schedule.timeZone === undefined ? rule : `${rule} ${schedule.timeZone}`
}

export function formatSlot({ schedule }: JobStatus, { slot }: JobRun): string {
  if (!(slot instanceof Date)) return slot ?? '-'
  // The slot of a period in a time zone stands for a date, and not for an instant.
  const isDate = schedule && 'everyMs' in schedule && schedule.timeZone !== undefined
  return isDate ? slot.toISOString().slice(0, 10) : exactTime(+slot, schedule?.timeZone)
}
