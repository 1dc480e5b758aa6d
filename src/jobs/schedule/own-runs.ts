/** Tells which planned times came while the job itself was running, and which of those `skipWhileRunning` skips. */
import type { ActiveLease } from '../../core/active-lease.js'
import type { StoredRun } from '../history/format.js'
import type { HistoryRecord } from '../history/record.js'
import type { Schedule } from './schedule.js'

/** `maxHoldMs` counts from the beginning of the work, which follows the recorded start by a few round trips. */
const START_MS = 10_000

export class OwnRuns {
  readonly #schedule: Schedule
  /** When this schedule's latest run held the key, on the wall clock. The history may not have its start or its end. */
  #latest = { from: Number.POSITIVE_INFINITY, until: Number.NEGATIVE_INFINITY }

  constructor(schedule: Schedule) {
    this.#schedule = schedule
  }

  /** Whether the upkeep must record the skip of each planned time as it comes. */
  get isSkipping(): boolean {
    return this.#schedule.skipWhileRunning && this.#latest.until === Number.POSITIVE_INFINITY
  }

  began(lease: ActiveLease): void {
    const { clock } = this.#schedule.jobs
    const run = { from: clock.wall(), until: Number.POSITIVE_INFINITY }
    this.#latest = run
    lease.addEndListener(() => {
      run.until = clock.wall()
    })
  }

  /** Like `wasRunning`, but only with the option, and only for as long as a run can hold the key. */
  skips(time: number, record: HistoryRecord | undefined, holder?: string): boolean {
    const { skipWhileRunning, request } = this.#schedule
    return skipWhileRunning && this.wasRunning(time, record, holder, (request.options.maxHoldMs ?? 0) + START_MS)
  }

  /**
   * A run without a recorded end may have died. It counts only if a replica has moved the registration past the time,
   * or if it is `holder`, who had the key at a try for that time. `record` must have been read after that try.
   */
  wasRunning(time: number, record: HistoryRecord | undefined, holder?: string, limitMs = Infinity): boolean {
    const spans = (from: number, until: number) => from < time && time < Math.min(until, from + limitMs)
    if (spans(this.#latest.from, this.#latest.until)) return true
    const latest = record?.runs.find(({ attempt }) => attempt > 0)
    const isPassed = time <= (record?.registration(this.#schedule.calendar)?.through ?? Number.NEGATIVE_INFINITY)
    const wasAlive = (run: StoredRun) => run === latest && (isPassed || (holder !== undefined && holder === run.label))
    return !!record?.runs.some(
      (run) => run.slot !== time && spans(run.startedAt ?? time, run.endedAt ?? (wasAlive(run) ? Infinity : time)),
    )
  }
}
