/** What the history and the dashboard say about a batch of `guard.each()`, and about a run that would repeat work. */
import { repeatedTime, unfinishedTime } from '../jobs/control/unfinished.js'
import type { JobRun, JobStatus } from '../jobs/history/status.js'
import { describeFailures, isFailedSteps } from '../jobs/run/failed-steps.js'
import { zoneOf } from './job-fields.js'
import { exactTime, fullTime } from './wall-time.js'

export { repeatedTime, unfinishedTime }

/** Returns the newest run that lists failed items, unless a later one for its time or name has replaced the list. */
function runWithFailedItems({ runs }: JobStatus): JobRun | undefined {
  const replaces = (later: JobRun, { slot }: JobRun) =>
    (later.outcome === 'succeeded' || later.failedSteps) && later.slot?.valueOf() === slot?.valueOf()
  return runs.find((run, index) => run.failedSteps?.[0] && !runs.slice(0, index).some((later) => replaces(later, run)))
}

/** Returns the lines of each cause, and a note on which run they come from and where the rest can be found. */
export function failedItems(job: JobStatus): { groups: [cause: string, steps: string][]; note: string } | undefined {
  const run = runWithFailedItems(job)
  if (!run?.failedSteps) return undefined
  const { failedSteps, progress, startedAt, label } = run
  const subject = `the run that started at ${fullTime(Number(startedAt), zoneOf(job))} on ${label}`
  const grouped = failedSteps.reduce((sum, { count }) => sum + count, 0)
  const elsewhere = "see the host's log, onError or onAlert"
  const notes = [
    progress?.failed ? `from ${subject}` : `from an attempt before ${subject}`,
    grouped < Number(progress?.failed) && `only the first ${grouped} failures are counted here`,
    failedSteps.every(({ message }) => message === undefined)
      ? `steps and messages are stored only with recordErrors; ${elsewhere}`
      : failedSteps.some(({ count, steps = [] }) => steps.length < count) && `for the other steps, ${elsewhere}`,
  ]
  return { groups: failedSteps.map(describeFailures), note: notes.filter(Boolean).join('; ') }
}

/** Returns whether the message of the last failure would only repeat the list of failed items. */
export function isFailureListed(job: JobStatus): boolean {
  const { error, failedSteps } = job.lastFailure ?? {}
  return isFailedSteps(error) && !!failedSteps && !!runWithFailedItems(job)
}

const describeBatch = (job: JobStatus, time: Date | undefined = unfinishedTime(job)): string | undefined =>
  time && `the run for ${exactTime(+time, zoneOf(job))} is unfinished, and a new run would repeat its committed items`

/** A batch that is running needs no caution until someone asks for a new run. */
export const describeUnfinished = (job: JobStatus): string | undefined =>
  job.runs.some(({ outcome }) => outcome === 'running') ? undefined : describeBatch(job)

/** Says why a run for a new planned time would do work twice. */
export function describeRepeats(job: JobStatus): string[] {
  const at = (time: Date) => fullTime(+time, zoneOf(job))
  const retry =
    job.retry &&
    `the run for ${at(job.retry.plannedAt)} will be retried from ${at(job.retry.from)}, ` +
      'even after a new run, so the work would be done twice'
  return [describeBatch(job), retry].filter((text) => text !== undefined)
}
