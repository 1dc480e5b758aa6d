/** Warns about the defaults that surprise someone who moves a job from a crontab. */
import { Calendar } from '../../jobs/schedule/calendar.js'
import { describeBurst } from '../../jobs/schedule/expression.js'
import type { LeaseWarning } from '../../store.js'
import type { Job, JobList } from './job.js'

const warning = (code: string, message: string): LeaseWarning => ({ name: 'HoldfastWarning', code, message })

/** A dry run also gets the warnings that a schedule would give itself, and hints about ambiguous expressions. */
export function listWarnings({ jobs, warnings }: JobList, wallMs: number, isDryRun = false): LeaseWarning[] {
  const all = [...warnings.map((message) => warning('HOLDFAST_CRONTAB', message)), ...zoneWarning(jobs, wallMs)]
  for (const { cron, timeZone, variables } of isDryRun ? jobs : []) {
    const calendar = Calendar.of(cron, timeZone, wallMs)
    const ambiguity = calendar.describeAmbiguity(wallMs, variables !== undefined)
    if (ambiguity) all.push(warning('HOLDFAST_CRON_AMBIGUOUS', ambiguity))
  }
  return all
}

/** These do not count for `--strict`, because a deployment that checks a working schedule must keep passing. */
export const burstWarnings = ({ jobs }: JobList): LeaseWarning[] =>
  jobs.flatMap(({ cron }) => describeBurst(cron) ?? []).map((message) => warning('HOLDFAST_CRON_AMBIGUOUS', message))

/** This concerns only a job from the arguments, because such a crontab is refused. */
function zoneWarning(jobs: readonly Job[], wallMs: number): LeaseWarning[] {
  const zoneOf = ({ cron, timeZone }: Job) => Calendar.of(cron, timeZone, wallMs).ignoredHostZone(wallMs)
  const job = jobs.find(zoneOf)
  if (!job) return []
  const local = zoneOf(job)
  const advice = `Pass --time-zone ${local} or --time-zone UTC.`
  const message = `"${job.cron}" is read in UTC, but this host's zone is ${local}. ${advice}`
  return [warning('HOLDFAST_DEFAULT_TIME_ZONE', message)]
}
