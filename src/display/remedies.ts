import { rerunObstacle } from '../jobs/control/rerun.js'
import type { JobStatus, RunOutcome } from '../jobs/history/status.js'
import { currentOrLastRun } from './job-fields.js'
import { isAbandoned, isScheduled } from './job-reasons.js'
import { isoTime } from './wall-time.js'

const UNDONE: readonly RunOutcome[] = ['failed', 'lost', 'unknown', 'missed']

/** Builds a command line for the job. */
type Suggest = (command: string, ...flags: string[]) => string

/** Neither a trigger nor a run by hand helps a schedule that no process attends to. */
export function remedies(job: JobStatus, suggest: Suggest, wall: number): [string, string | undefined][] {
  const { problem, pause } = job
  const outcome = currentOrLastRun(job)?.outcome
  const stop: [string, string][] = outcome === 'running' && !job.stop ? [['to stop', suggest('stop')]] : []
  if (pause) {
    const hasFailed = outcome === 'failed' || outcome === 'lost' || outcome === 'unknown'
    return [
      ...stop,
      // A pause stops a run with a slot too.
      ['to rerun', hasFailed && isScheduled(job) ? suggestRerun(job, suggest, wall) : undefined],
      ['to resume', suggest('resume')],
    ]
  }
  if ((problem !== 'failed' && problem !== 'overdue') || outcome === 'running') return stop
  const retire: [string, string] = ['if retired', suggest('history', '--clear')]
  if (isAbandoned(job, wall))
    return [['to continue', 'make sure that a scheduler is running and can take the key'], retire]
  return [['to rerun', suggestRerun(job, suggest, wall)], retire]
}

/** Returns the planned time that a failed or overdue job has left undone, unless it is running or queued again. */
export function timeToRerun(job: JobStatus): Date | undefined {
  const { problem, pause, runs } = job
  if (!isScheduled(job) || !(pause || problem === 'failed' || problem === 'overdue')) return undefined
  const ended = runs.find(({ outcome }) => outcome !== 'running')
  const run = pause ? ended : runs.find(({ slot, outcome }) => slot instanceof Date && UNDONE.includes(outcome))
  return run?.slot instanceof Date && !rerunObstacle(job, +run.slot) ? run.slot : undefined
}

/** A run by hand counts only if it has a slot. Returns `undefined` if the rerun is under way already. */
function suggestRerun(job: JobStatus, suggest: Suggest, wall: number): string | undefined {
  if (!isScheduled(job)) return suggest('run', '--slot', `rerun-${isoTime(wall)}`, '-c', 'COMMAND')
  const time = timeToRerun(job)
  if (time) return suggest('trigger', '--planned-at', isoTime(+time))
  const hasTime = job.runs.some(({ slot, outcome }) => slot instanceof Date && UNDONE.includes(outcome))
  return hasTime || job.triggers ? undefined : suggest('trigger')
}
