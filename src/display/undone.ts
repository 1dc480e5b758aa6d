/** The listed times of a schedule that failed or were missed, and have not succeeded since. */
import { rerunObstacle } from '../jobs/control/rerun.js'
import type { JobRun, JobStatus } from '../jobs/history/status.js'
import { zoneOf } from './job-fields.js'
import { isScheduled } from './job-reasons.js'
import { nextTimes } from './next-times.js'
import { fullTime } from './wall-time.js'

export type UndoneRun = JobRun & { readonly slot: Date }

export const isUndone = (run: JobRun): run is UndoneRun =>
  run.slot instanceof Date && ['failed', 'lost', 'unknown', 'missed'].includes(run.outcome)

/**
 * Returns the newest entry of each such time, unless the time is running or queued again. The schedule's own times come
 * before those that only a trigger has named, such as the moment of a "Run now".
 */
export function undoneRuns(job: JobStatus): UndoneRun[] {
  if (!isScheduled(job)) return []
  const entriesOf = (time: Date) => job.runs.filter(({ slot }) => slot instanceof Date && +slot === +time)
  const isPlanned = ({ slot }: UndoneRun) =>
    entriesOf(slot).some(({ trigger }) => !trigger) || Number(nextTimes(job, +slot - 1, 1)[0]) === +slot
  const all = job.runs
    .filter(isUndone)
    .filter((run) => entriesOf(run.slot)[0] === run && !rerunObstacle(job, +run.slot))
  const planned = all.filter(isPlanned)
  return [...planned, ...all.filter((run) => !planned.includes(run))]
}

/** A withdrawn trigger that runs after all could repeat the work of a rerun. */
export const mayOfferRerun = ({ triggers = [] }: JobStatus): boolean => !triggers.some((each) => each.mayStillRun)

/** Returns the time to rerun first. A time from before the schedule last succeeded is not part of today's problem. */
export function timeToRerun(job: JobStatus): Date | undefined {
  const { problem, pause, runs } = job
  const ended = runs.find(({ outcome }) => outcome !== 'running')
  if (!(pause ? ended && isUndone(ended) : problem === 'failed' || problem === 'overdue')) return undefined
  const newest = runs.findIndex(isUndone)
  const success = runs.findIndex(({ outcome, trigger }, index) => index > newest && outcome === 'succeeded' && !trigger)
  return undoneRuns(job).find((run) => success < 0 || runs.indexOf(run) < success)?.slot
}

export const listUndone = (job: JobStatus, runs: readonly UndoneRun[]): string =>
  runs
    .map(({ slot, count = 1 }) => fullTime(+slot, zoneOf(job)) + (count > 1 ? ` (the last of ${count} missed)` : ''))
    .join(', ')

/** An entry for several missed times names only the last. Returns how many before it no trigger has made up for. */
function countEarlierMisses({ runs }: JobStatus, entry: JobRun): number {
  if (!entry.count || entry.count === 1) return 0
  const index = runs.indexOf(entry)
  const after = Number(runs.slice(index + 1).find(({ trigger }) => !trigger)?.slot ?? Number.NEGATIVE_INFINITY)
  // A time whose rerun has failed counts through its own entry.
  const rerun = runs
    .slice(0, index)
    .flatMap(({ trigger, slot }) => (trigger ? Number(slot) : []))
    .filter((time) => after < time && time < Number(entry.slot))
  return Math.max(entry.count - 1 - new Set(rerun).size, 0)
}

/** Counts the undone times, unless the job's problem already explains the only entry that has any. */
export function countUndone(job: JobStatus): string | undefined {
  const undone = undoneRuns(job)
  if (undone.length === 1 && timeToRerun(job) && unlistedMisses(job, undone).length === 0) return undefined
  const count = job.runs.reduce((sum, run) => sum + countEarlierMisses(job, run), undone.length)
  if (count > 1) return `${count} planned times failed or were missed, and have not succeeded since`
  return count === 1 ? '1 planned time failed or was missed, and has not succeeded since' : undefined
}

/** Describes the missed times that remain of the entries whose last time has been rerun. */
const unlistedMisses = (job: JobStatus, undone: readonly UndoneRun[]): string[] =>
  job.runs.filter(isUndone).flatMap((run) => {
    const count = undone.includes(run) ? 0 : countEarlierMisses(job, run)
    return count > 0 ? `${count} missed before ${fullTime(+run.slot, zoneOf(job))}` : []
  })

export function describeUndone(job: JobStatus): string | undefined {
  const [count, undone] = [countUndone(job), undoneRuns(job)]
  return count && `${count}: ${[listUndone(job, undone) || [], unlistedMisses(job, undone)].flat().join(', ')}`
}
