/** Decides `holdfast_job_last_run_failed` for a job that this process runs. See `docs/internals/jobs.md`. */

import type { Control } from '../control/format.js'
import { takenOverAt } from './deadline.js'
import type { ScheduleOutlook } from './events.js'
import type { StoredRun } from './format.js'
import type { HistoryRecord } from './record.js'
import { isSameRun, type JobStatus, type OpenRun, pendingRetry } from './status.js'

/** Whether the job had failed, and the success and the clearing that its history had then. */
interface Verdict extends Pick<HistoryRecord, 'lastSuccessAt' | 'cleared'> {
  readonly hasFailed: boolean
}

/** Returns the latest run if it has no recorded end. */
export function openRunOf({ runs }: HistoryRecord): StoredRun | undefined {
  const latest = runs.find(({ attempt }) => attempt > 0)
  return latest?.outcome === 'running' ? latest : undefined
}

/** Returns whether a planned time that was due at `since` has no entry, under any of the job's expressions. */
const lacksTime = ({ schedules }: HistoryRecord, since: number, wallMs: number): boolean =>
  schedules.some((each) => each.next <= Math.min(since, wallMs, takenOverAt(each, schedules, wallMs)))

const matches = (a: OpenRun | undefined, b: OpenRun | undefined): boolean => !!a && !!b && isSameRun(a, b)

export class WatchedJob {
  /** Newest first. It is empty for `once()`, and for a schedule of 0.8.0 or older. */
  schedules: readonly ScheduleOutlook[] = []
  /** The history as last read or written. */
  record: HistoryRecord | undefined
  /** The run without a recorded end that was last found not to hold the key. */
  dead: OpenRun | undefined
  /** Set until the job's pauses and stops have first been read, if the verdict can depend on them. */
  awaitsControl = false
  /** Set until a new schedule can tell whether an earlier trigger has died before its start reached the history. */
  awaitsTriggers = false
  #alive: OpenRun | undefined
  /** The run without an end that began before the first read. It may have died long before. */
  #inherited: OpenRun | undefined
  /** The time of a schedule's first read. It is set until the history accounts for every planned time before it. */
  #behindSince: number | undefined
  #verdict: Verdict | undefined

  accept(record: HistoryRecord, control: Control, wallMs: number): void {
    const open = openRunOf(record)
    if (!this.record && this.schedules.length > 0) this.#behindSince = wallMs
    // An entry without a start was added for a run that only the slot record showed.
    if (!this.record || (this.#behindSince && open && open.startedAt === undefined)) this.#inherited = open
    if (this.#behindSince && !lacksTime(record, this.#behindSince, wallMs)) this.#behindSince = undefined
    this.record = record
    // The entry that decides can leave the history before the next scrape.
    this.hasFailed(control, wallMs)
  }

  noteRun(run: OpenRun, isAlive: boolean): void {
    if (!isAlive) this.dead = run
    else {
      this.#alive = run
      // No other run can have begun while this one holds the key.
      this.#behindSince = undefined
      // The verdict may rest on a death that did not happen.
      if (matches(run, this.dead)) this.dead = this.#verdict = undefined
    }
  }

  /** If the last run died before its start reached the history, the job counts as failed until it next succeeds. */
  noteUnrecordedDeath({ lastSuccessAt, cleared }: HistoryRecord, status: JobStatus | null): void {
    const last = status?.runs.find(({ outcome }) => outcome !== 'missed' && outcome !== 'running')
    if (last?.outcome === 'unknown' && !last.attempt) this.#verdict = { hasFailed: true, lastSuccessAt, cleared }
  }

  /** Returns whether a run has failed for good since the last success, or `undefined` if this process cannot tell. */
  hasFailed(control: Control, wallMs: number): boolean | undefined {
    const { record } = this
    if (!record || this.awaitsControl) return undefined
    const earlier = this.#standingVerdict(record)
    if (earlier) return true
    const hasFailed = this.#judge(record, control, wallMs) ?? earlier
    if (hasFailed === undefined || (!hasFailed && this.#isInDoubt(openRunOf(record)))) return undefined
    this.#verdict = { hasFailed, lastSuccessAt: record.lastSuccessAt, cleared: record.cleared }
    return !hasFailed && this.awaitsTriggers ? undefined : hasFailed
  }

  /** Returns the last verdict, unless a success or a clearing has followed. A loss of the history is neither. */
  #standingVerdict({ lastSuccessAt, cleared }: HistoryRecord): boolean | undefined {
    const verdict = this.#verdict
    if (!verdict || cleared > verdict.cleared) return undefined
    return lastSuccessAt === undefined || lastSuccessAt === verdict.lastSuccessAt ? verdict.hasFailed : undefined
  }

  #isInDoubt(open: OpenRun | undefined): boolean {
    if (!open) return this.#behindSince !== undefined
    return matches(open, this.#inherited) && !matches(open, this.#alive) && !matches(open, this.dead)
  }

  /** Returns `undefined` if the entry that would decide has left the history. */
  #judge(record: HistoryRecord, control: Control, wallMs: number): boolean | undefined {
    const open = openRunOf(record)
    const running = matches(open, this.dead) ? undefined : open
    const last = record.runs.find(({ attempt, slot }) => attempt > 0 && typeof slot === 'number')
    const closesAt = last?.retry && this.schedules[0]?.retriesUntil(Number(last.slot))
    const isUnfinished = last && (last === running || pendingRetry(record, last, control, wallMs, closesAt))
    const retried = isUnfinished ? last.slot : undefined
    // Only the attempts of a schedule have `retry`.
    const isDeferred = (run: StoredRun) => run === running || (run.slot === retried && run.retry !== undefined)
    const decisive = record.runs.find(
      (run) => run.outcome !== 'missed' && !isDeferred(run) && !this.#isStoppedExtra(run, record),
    )
    if (decisive) return decisive.outcome !== 'succeeded'
    if (record.floor <= record.cleared) return false
    const settledAt = Math.max(record.lastSuccessAt ?? 0, record.cleared)
    return record.countedTimes.some((time) => time > settledAt && time <= record.floor && time !== retried) || undefined
  }

  /** Returns whether an operator has stopped a trigger for no planned time, which leaves nothing undone. */
  #isStoppedExtra({ trigger, stoppedBy }: StoredRun, { runs }: HistoryRecord): boolean {
    if (!trigger || stoppedBy === undefined) return false
    return !this.schedules[0]?.plans(trigger.plannedAt) && !runs.some(({ slot }) => slot === trigger.plannedAt)
  }
}
