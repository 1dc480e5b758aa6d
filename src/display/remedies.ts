import type { JobStatus } from '../jobs/history/status.js'
import { currentOrLastRun } from './job-fields.js'
import { isAbandoned, isScheduled } from './job-reasons.js'
import { isoTime } from './wall-time.js'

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

/** A run by hand counts only if it has a slot. Returns `undefined` if the rerun has been triggered already. */
function suggestRerun(job: JobStatus, suggest: Suggest, wall: number): string | undefined {
  const { runs, triggers = [] } = job
  if (!isScheduled(job)) return suggest('run', '--slot', `rerun-${isoTime(wall)}`, '-c', 'COMMAND')
  const time = runs.find(({ slot, outcome }) => slot instanceof Date && outcome !== 'succeeded')?.slot
  if (triggers.some(({ plannedAt }) => !time || +plannedAt === +time)) return undefined
  return suggest('trigger', ...(time ? ['--planned-at', isoTime(+time)] : []))
}
