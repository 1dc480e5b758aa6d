import { hasFailed as isFailure } from '../jobs/archive/status.js'
import type { JobStatus } from '../jobs/history/status.js'
import { currentOrLastRun } from './job-fields.js'
import { isAbandoned, isOfCommand, isScheduled } from './job-reasons.js'
import { isUndone, lastEnded, mayOfferRerun, timeToRerun, undoneTimes, unfinishedRunNow } from './undone.js'
import { isoTime } from './wall-time.js'

/** Builds a command line for the job. */
type Suggest = (command: string, ...flags: string[]) => string

type Remedy = [purpose: string, command: string]

/** Neither a trigger nor a run by hand helps a schedule that no process attends to, or whose run holds the key. */
export function remedies(job: JobStatus, suggest: Suggest, wall: number): Remedy[] {
  const { problem, pause } = job
  const resume: Remedy[] = pause ? [['to resume', suggest('resume')]] : []
  if (currentOrLastRun(job)?.outcome === 'running') return job.stop ? resume : [['to stop', suggest('stop')], ...resume]
  const first = Number(timeToRerun(job))
  const rerun = (time: Date): Remedy => ['to rerun', suggest('trigger', '--planned-at', isoTime(+time))]
  const reruns = (mayOfferRerun(job) ? undoneTimes(job) : [])
    .sort((a, b) => Number(+b.slot === first) - Number(+a.slot === first))
    .map(({ slot }) => rerun(slot))
  const hasFailed = problem === 'failed' || problem === 'overdue' || (pause && isScheduled(job) && lastHasFailed(job))
  if (hasFailed && !isScheduled(job)) reruns.push(rerunOfSlot(job, suggest, wall))
  else if (hasFailed && !job.runs.some(isUndone) && !job.triggers) reruns.push(['to rerun', suggest('trigger')])
  else if (hasFailed && reruns.length === 0 && hasFailedTrigger(job)) {
    // Under a new time, `guard.once()` would repeat the steps that have committed.
    const time = unfinishedRunNow(job)
    reruns.push(time ? rerun(time) : ['to trigger', suggest('trigger')])
  }
  if (pause || !hasFailed) return [...reruns, ...resume]
  const retire: Remedy = ['if retired', suggest('history', '--clear')]
  if (isAbandoned(job, wall))
    return [['to continue', 'make sure that a scheduler is running and can take the key'], retire]
  return [...reruns, retire]
}

/**
 * A run by hand counts only if it has a slot. But inside `holdfast run`, a program that calls `once()` would find its
 * key held and do nothing, and the job would count as done. So that is offered only if a command has failed.
 */
function rerunOfSlot({ runs }: JobStatus, suggest: Suggest, wall: number): Remedy {
  const failure = runs.find(isFailure)
  if (failure && isOfCommand(failure) && failure.stoppedBy === undefined)
    return ['to rerun', suggest('run', '--slot', `rerun-${isoTime(wall)}`, '-c', 'COMMAND')]
  return ['to retry', 'run the program that calls the job again; if its slot is used up, give that call a new slot']
}

/** A "Run now" is no planned time, but the operator may want to repeat it, unless it was stopped. */
function hasFailedTrigger(job: JobStatus): boolean {
  const last = lastEnded(job)
  return !!last?.trigger && isUndone(last) && last.stoppedBy === undefined && !job.triggers && !job.retry
}

const lastHasFailed = ({ runs: [last] }: JobStatus): boolean => last !== undefined && isFailure(last)
