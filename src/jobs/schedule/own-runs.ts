/** Tells which planned times came while the job itself was running, and which of those `skipWhileRunning` skips. */
import type { ActiveLease } from '../../core/active-lease.js'
import type { Holding } from '../../store.js'
import type { StoredRun } from '../history/format.js'
import type { HistoryRecord } from '../history/record.js'
import { isHeldBy } from '../history/status.js'
import type { Schedule } from './schedule.js'

/** `maxHoldMs` counts from the beginning of the work, which follows the recorded start by a few round trips. */
const START_MS = 10_000
const NEVER = Number.NEGATIVE_INFINITY

export class OwnRuns {
  readonly #schedule: Schedule
  /** When this schedule's latest run held the key, on the wall clock. The history may not have its start or its end. */
  #latest: { readonly from: number; readonly until: number | ActiveLease } = { from: NEVER, until: NEVER }
  /** Who had the key after a try for this planned time was refused. */
  #seen: { readonly time: number; readonly holding: Holding | null } = { time: NEVER, holding: null }
  #askedFor = NEVER

  constructor(schedule: Schedule) {
    this.#schedule = schedule
  }

  /** Whether the upkeep must record the skip of each planned time as it comes. */
  get isSkipping(): boolean {
    return this.#schedule.skipWhileRunning && typeof this.#latest.until !== 'number'
  }

  began(lease: ActiveLease, from: number): void {
    this.#latest = { from, until: lease }
    lease.addEndListener(() => {
      this.#latest = { from, until: this.#heldUntil(lease) }
    })
  }

  /** A process that was frozen notices late that its lease has expired. */
  #heldUntil(lease: ActiveLease): number {
    const { clock } = this.#schedule.jobs
    return clock.wall() - Math.max(clock.now() - lease.deadline, 0)
  }

  /** Asks once who keeps a time from starting. A refusal has only the holder's label, which others can share. */
  async inspectHolder(time: number): Promise<void> {
    const { jobs, key } = this.#schedule
    if (this.#askedFor === time) return
    this.#askedFor = time
    this.#seen = await jobs.host.inspect(key).then(
      (holding) => ({ time, holding }),
      () => this.#seen,
    )
  }

  /** Like `wasRunning`, but only with the option, and only for as long as a run can hold the key. */
  skips(time: number, record: HistoryRecord | undefined): boolean {
    const { skipWhileRunning, request } = this.#schedule
    return skipWhileRunning && this.wasRunning(time, record, (request.options.maxHoldMs ?? 0) + START_MS)
  }

  /**
   * A run without a recorded end may have died, and a lost one may have lost the key long before its end. These count
   * only if a replica has moved the registration past the time, or this one has since seen them hold the key.
   */
  wasRunning(time: number, record: HistoryRecord | undefined, limitMs = Number.POSITIVE_INFINITY): boolean {
    const spans = (from = time, until = time) => from < time && time <= Math.min(until, from + limitMs)
    const { from, until } = this.#latest
    if (spans(from, typeof until === 'number' ? until : this.#heldUntil(until))) return true
    const latest = record?.runs.find(({ attempt }) => attempt > 0)
    const isPassed = time <= (record?.registration(this.#schedule.calendar)?.through ?? NEVER)
    const holding = time <= this.#seen.time ? this.#seen.holding : null
    const heldKey = (run: StoredRun) =>
      /succeeded|failed/.test(run.outcome) || (run === latest && (isPassed || isHeldBy(run, holding)))
    return !!record?.runs.some((run) => run.slot !== time && spans(run.startedAt, run.endedAt) && heldKey(run))
  }
}
