import { Calendar } from '../../jobs/schedule/calendar.js'
import { table } from '../output/layout.js'
import { AT_STARTUP } from './crontab.js'
import type { Job } from './job.js'

const COLUMNS = ['KEY', 'SCHEDULE', 'ZONE', 'NEXT', 'THEN', 'THEN'].map((head) => ({ head }))

/** Lists each job with its next three times, in its own zone. */
export function formatDryRun(jobs: readonly Job[], wallMs: number): string {
  const rows = jobs.map(({ key, cron, timeZone }) => {
    if (cron === AT_STARTUP) return [key, cron, '-', 'at startup', '-', '-']
    const calendar = new Calendar(cron, timeZone, wallMs)
    const first = calendar.next(wallMs)
    const second = calendar.next(first)
    const times = [first, second, calendar.next(second)]
    return [key, cron, calendar.timeZone, ...times.map((time) => formatTime(time, calendar.timeZone))]
  })
  return table(COLUMNS, rows)
}

const formats = new Map<string, Intl.DateTimeFormat>()

/** Formats as `Wed 2026-03-04 05:06:07 +0100`. */
function formatTime(wallMs: number, timeZone: string): string {
  const format = formats.get(timeZone) ?? new Intl.DateTimeFormat('en-US', { timeZone, timeZoneName: 'longOffset' })
  formats.set(timeZone, format)
  const [, sign = '+', hours = '00', minutes = '00'] = /GMT([+-])(\d\d):(\d\d)/.exec(format.format(wallMs)) ?? []
  const local = new Date(wallMs + Number(`${sign}1`) * (Number(hours) * 60 + Number(minutes)) * 60_000)
  const time = local.toISOString().slice(0, 19).replace('T', ' ')
  return `${local.toUTCString().slice(0, 3)} ${time} ${sign}${hours}${minutes}`
}
