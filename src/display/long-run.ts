/** Notices a run that may hang. This is only shown: it is no `problem`, and changes no check, gauge or alert. */
import type { JobStatus } from '../jobs/history/status.js'
import { formatDuration } from '../util/format-duration.js'

const MIN_LASTED_MS = 600_000
const MIN_SUCCESSES = 3
const FACTOR = 10

function lastedMs({ runs }: JobStatus, wall: number): number {
  const startedAt = runs.find(({ outcome }) => outcome === 'running')?.startedAt
  return startedAt ? wall - +startedAt : 0
}

/** If so, the earlier runs in the job's details decide. */
export const mayRunLong = (job: JobStatus, wall: number): boolean => lastedMs(job, wall) > MIN_LASTED_MS

export function describeLongRun(job: JobStatus, wall: number): string | undefined {
  if (!mayRunLong(job, wall)) return undefined
  const all =
    job.recent ??
    job.runs.map(({ outcome, startedAt, endedAt }) => ({
      outcome,
      durationMs: startedAt && endedAt && +endedAt - +startedAt,
    }))
  const durations = all.flatMap(({ outcome, durationMs }) => (outcome === 'succeeded' ? (durationMs ?? []) : []))
  const [lasted, longest] = [lastedMs(job, wall), Math.max(...durations)]
  if (durations.length < MIN_SUCCESSES || lasted <= FACTOR * longest) return undefined
  return (
    `the run in progress is unusually long: it has lasted ${formatDuration(lasted)}, ` +
    `and the longest of ${durations.length} recorded successes took ${formatDuration(longest)}`
  )
}
