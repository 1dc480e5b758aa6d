/** Warns about a schedule that is valid, but probably not what its author meant. */

import { warnOfShortTtl } from '../../core/ttl-monitor.js'
import type { Schedule } from './schedule.js'

export function warnOfMistakes(schedule: Schedule): void {
  const { jobs, calendar } = schedule
  const { warn } = jobs.host.settings
  const zone = calendar.ignoredHostZone(jobs.clock.wall())
  if (zone)
    warn(
      'HOLDFAST_DEFAULT_TIME_ZONE',
      `"${calendar.cron}" is read in UTC, but this host's zone is ${zone}. Set timeZone to '${zone}' or 'UTC'.`,
    )
  warnOfShortTtl(schedule.request.options, jobs.host.traits)
}

export function warnOfOtherZoneData({ jobs, key, calendar }: Schedule, foreign: number): void {
  const message =
    `Another process planned the job ${JSON.stringify(key)} for ${new Date(foreign).toJSON()}, which is not a ` +
    `time of "${calendar.cron}" in ${calendar.timeZone} with this one's time zone data ` +
    `(${process.versions.tz ?? 'unknown'}). The job can run at the wrong local time, or twice. ` +
    'Give all replicas the same, current version of Node.js.'
  jobs.host.settings.warn('HOLDFAST_TIME_ZONE_DATA', message, key)
}
