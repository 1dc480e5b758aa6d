import { formatExactDuration } from '../../connect/duration.js'
import { Calendar } from '../../jobs/schedule/calendar.js'
import { table } from '../output/layout.js'
import type { OptionSpec } from '../specs/spec.js'
import { AT_STARTUP } from './crontab.js'
import { type JobSettings, SETTING_FLAGS } from './crontab-settings.js'
import type { Job } from './job.js'

const COLUMNS = ['KEY', 'SCHEDULE', 'ZONE', 'NEXT', 'THEN', 'THEN', 'SETTINGS'].map((head) => ({ head }))

/** Lists each job with its next three times, in its own zone, and its settings. `defaults` are those from flags. */
export function formatDryRun(jobs: readonly Job[], wallMs: number, defaults: JobSettings = {}): string {
  const rows = jobs.map((job) => {
    const { key, cron, timeZone } = job
    const settings = formatSettings(job, defaults)
    if (cron === AT_STARTUP) return [key, cron, '-', 'at startup', '-', '-', settings]
    const calendar = new Calendar(cron, timeZone, wallMs)
    const first = calendar.next(wallMs)
    const second = calendar.next(first)
    const times = [first, second, calendar.next(second)]
    return [key, cron, calendar.timeZone, ...times.map((time) => formatTime(time, calendar.timeZone)), settings]
  })
  return table(COLUMNS, rows)
}

function formatSettings(job: Job, defaults: JobSettings): string {
  const { maxHoldMs = defaults.maxHoldMs, leftovers = defaults.leftovers, directory } = job
  const all: Record<string, unknown> =
    job.cron === AT_STARTUP ? { directory } : { ...defaults, ...job.schedule, maxHoldMs, leftovers, directory }
  return Object.entries(SETTING_FLAGS)
    .filter(([key]) => all[key] !== undefined)
    .map(([key, flag]) => `${flag.name}=${formatValue(flag, all[key])}`)
    .join(' ')
}

function formatValue(flag: OptionSpec, value: unknown): string {
  if (value === Number.POSITIVE_INFINITY) return 'forever'
  if (flag.value === 'DURATION') return formatExactDuration(Number(value))
  return /[\s"']/.test(String(value)) ? JSON.stringify(value) : String(value)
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
