/** What the archive adds to the status of a job. */
import { OUTCOMES, type StoredRun } from '../history/format.js'
import type { JobRun, RunOutcome } from '../history/job-run.js'
import type { HistoryRecord } from '../history/record.js'
import { isOutweighed } from '../shutdowns.js'
import { type Archive, MAX_RECENT_RUNS, precedes } from './format.js'

/** The outcome and duration of a run. */
export interface RunSummary {
  readonly outcome: RunOutcome
  /** Its start, or else its planned time. */
  readonly at?: Date
  /** Absent unless both its start and its end are recorded. */
  readonly durationMs?: number
  /** With `missed`: how many consecutive times were missed. */
  readonly count?: number
}

/** A run that failed, lost its lease or died. */
export interface JobFailure extends JobRun {
  /**
   * With `recordErrors` or `--record-output`: the error's message or the end of the output.
   *
   * An error's message is cut to about 2,000 ASCII characters, or 325 of a script such as Japanese. If the work throws
   * an object without a message, holdfast stores its fields, except those with names such as `token`. The message stays
   * in the store until another replaces it or you clear the history.
   *
   * holdfast removes passwords in URLs, and the parameters in an error of Drizzle. It also masks the value of an
   * environment variable that has at least 12 characters, and a name such as `API_TOKEN`, `DB_PASSWORD`, `APP_SECRET`
   * or `STRIPE_KEY`. Other secrets remain.
   */
  readonly message?: string
  /** With `recordErrors`: the first five frames of the error's stack, one on each line. */
  readonly stack?: string
  /** Set if it is known that the run had neither `recordErrors` nor `--record-output`. */
  readonly recordErrors?: false
}

export const hasFailed = ({ outcome }: Pick<JobRun, 'outcome'>): boolean =>
  outcome === 'failed' || outcome === 'lost' || outcome === 'unknown'

/** `runs` are all that `record` shows, newest first. `retried` is the planned time that awaits a retry. */
export function earlierRuns(
  { runs: archived, failure, message }: Archive,
  record: HistoryRecord,
  runs: readonly JobRun[],
  retried: number,
  toRun: (run: StoredRun) => JobRun,
): { recent: RunSummary[]; lastFailure?: JobFailure } {
  const earlier = archived.filter(([order]) => precedes(record, order)).map(fromArchived)
  const recent = [...runs.map(toSummary), ...earlier].slice(0, MAX_RECENT_RUNS)
  const isExcused = ({ interrupted, slot, attempt }: JobRun) =>
    interrupted && (Number(slot) === retried || isOutweighed(record, Number(slot), attempt))
  const last =
    runs.find((run) => hasFailed(run) && !isExcused(run)) ??
    (failure && precedes(record, failure.order) ? toRun(failure) : undefined)
  if (!last) return { recent }
  const startedAt = Number(last.startedAt)
  const entry = record.runs.find((run) => hasFailed(run) && run.startedAt === startedAt) ?? failure
  const isItsMessage = message?.startedAt === startedAt && message.fence === entry?.fence
  if (entry?.startedAt === startedAt && entry.recordErrors === false)
    return { recent, lastFailure: { ...last, recordErrors: false } }
  if (!isItsMessage) return { recent, lastFailure: last }
  return { recent, lastFailure: { ...last, message: message.text, ...(message.stack && { stack: message.stack }) } }
}

function toSummary({ outcome, slot, startedAt, endedAt, count }: JobRun): RunSummary {
  const at = startedAt ?? (slot instanceof Date && slot)
  const duration = startedAt && endedAt && { durationMs: Math.max(+endedAt - +startedAt, 0) }
  return { outcome, ...(at && { at }), ...duration, ...(count !== undefined && { count }) }
}

function fromArchived([, index, at, amount]: Archive['runs'][number]): RunSummary {
  const outcome = OUTCOMES[index] ?? 'running'
  return {
    outcome: outcome === 'running' ? 'unknown' : outcome,
    ...(at !== null && { at: new Date(at) }),
    ...(amount !== null && (outcome === 'missed' ? { count: amount } : { durationMs: amount })),
  }
}
