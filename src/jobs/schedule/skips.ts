/**
 * Everything that `skipWhileRunning` decides. A time that comes during a run of the job is skipped: it neither starts
 * nor is missed. A rerun does the work of an earlier time, so a time that comes during one still starts afterwards,
 * unless the rerun outlasts its catch-up window.
 */
import type { ActiveLease } from '../../core/active-lease.js'
import type { Holding } from '../../store.js'
import { optionName } from '../../util/message-style.js'
import type { StoredRun } from '../history/format.js'
import type { HistoryRecord } from '../history/record.js'
import { isHeldBy } from '../history/status.js'
import { DAY_MS } from '../slot-record.js'
import type { HistoryView } from './history-view.js'
import type { ScheduledRun } from './options.js'
import { isInPause, type Schedule, windowEnd } from './schedule.js'

/** `maxHoldMs` counts from the beginning of the work, which follows the recorded start by a few round trips. */
const WORK_BEGINS_MS = 10_000
/** A time that waits for a rerun is excused this long before its window closes, so that no reader finds it overdue. */
const EXCUSE_AHEAD_MS = 30_000
const NEVER = Number.NEGATIVE_INFINITY

/** When a run held the key, on the wall clock. */
interface Span {
  readonly from: number
  readonly until: number
  /** The `plannedAt` of its trigger. */
  readonly triggeredFor?: number | undefined
}

export class Skips {
  readonly #schedule: Schedule
  readonly #view: HistoryView
  /** This schedule's latest run. The history may not have its start or its end. */
  #own: Omit<Span, 'until'> & { readonly until: number | ActiveLease } = { from: NEVER, until: NEVER }
  /** Who had the key after a try was refused, at this moment or later. */
  #seen: { readonly at: number; readonly holding: Holding | null } = { at: NEVER, holding: null }
  #askedAt = NEVER

  constructor(schedule: Schedule, view: HistoryView) {
    this.#schedule = schedule
    this.#view = view
  }

  /** If so, a start depends on the history, and the upkeep must wake during a run. */
  get isOn(): boolean {
    return this.#schedule.skipWhileRunning
  }

  /** Returns whether the time must not start. */
  forbids(plannedAt: number): boolean {
    const { record } = this.#view
    return this.isOn && this.#runsAt(plannedAt, record).some((run) => !this.#isRerun(run, plannedAt, record))
  }

  /** Returns whether the time is no miss if it does not start, because of a pause or a run. */
  excuses(plannedAt: number, record = this.#view.record): boolean {
    if (isInPause(this.#schedule, plannedAt)) return true
    if (!this.isOn || record?.runs.some(({ slot, outcome }) => slot === plannedAt && outcome === 'missed')) return false
    return this.#runsAt(plannedAt, record).some((run) => this.#excusedAt(plannedAt, run, record) <= run.until)
  }

  /** Returns the first moment after `after` at which the run in progress here excuses a time. */
  nextExcuseAt(after: number): number {
    const { calendar } = this.#schedule
    if (!this.isOn || typeof this.#own.until === 'number') return Number.POSITIVE_INFINITY
    const at = this.#excusedAt(calendar.latest(after), this.#own, this.#view.record)
    return at > after ? at : calendar.next(after)
  }

  /** Returns what the warning about a missed time should say about the option. */
  adviceFor(plannedAt: number, record: HistoryRecord): string {
    if (this.isOn || this.#runsAt(plannedAt, record).length === 0) return ''
    return `An earlier run had not ended. If that is expected, set ${optionName('skipWhileRunning')}. `
  }

  /** Call this when a run has started here. */
  began(lease: ActiveLease, from: number, { triggered, plannedAt }: ScheduledRun): void {
    const run = { from, triggeredFor: triggered && +plannedAt }
    this.#own = { ...run, until: lease }
    lease.addEndListener(() => {
      this.#own = { ...run, until: this.#heldUntil(lease) }
    })
  }

  /**
   * Call this when a try at a time finds the key held. A refusal has only the holder's label, which others can share,
   * so this asks the store: once, and once more if the time waits for a rerun until it is excused.
   */
  async refused(plannedAt: number, isFirstTry: boolean): Promise<void> {
    // Without the option, only the warning about a miss needs the answer, and a first refusal seldom leads to one.
    if (isFirstTry && !this.isOn) return
    const { jobs, key } = this.#schedule
    const { record } = this.#view
    const latest = this.isOn ? record?.runs.find(({ attempt }) => attempt > 0) : undefined
    const run = { from: latest?.startedAt ?? plannedAt, triggeredFor: latest?.trigger?.plannedAt }
    const excusedAt = this.#excusedAt(plannedAt, run, record)
    const at = jobs.clock.wall() >= excusedAt ? excusedAt : plannedAt
    if (this.#askedAt === at) return
    this.#askedAt = at
    this.#seen = await jobs.host.inspect(key).then(
      (holding) => ({ at, holding }),
      () => this.#seen,
    )
  }

  /** Returns until when the run must hold the key to excuse the time. */
  #excusedAt(plannedAt: number, run: Omit<Span, 'until'>, record: HistoryRecord | undefined): number {
    return this.#isRerun(run, plannedAt, record)
      ? Math.max(windowEnd(this.#schedule, plannedAt) - EXCUSE_AHEAD_MS, plannedAt)
      : plannedAt
  }

  /**
   * No release stores whether the operator named the time of a trigger. If not, it is the moment of the request, which
   * is less than a day before the start, is not a planned time, and has no other entry in the history.
   */
  #isRerun({ from, triggeredFor }: Omit<Span, 'until'>, plannedAt: number, record: HistoryRecord | undefined): boolean {
    if (triggeredFor === undefined || triggeredFor >= plannedAt) return false
    const isOtherEntry = (run: StoredRun) =>
      (run.trigger?.plannedAt ?? run.slot) === triggeredFor && run.startedAt !== from
    return (
      from - triggeredFor > DAY_MS ||
      this.#schedule.calendar.latest(triggeredFor) === triggeredFor ||
      !!record?.runs.some(isOtherEntry)
    )
  }

  /** Returns the runs that held the key when the time came. With the option, none counts for longer than it may run. */
  #runsAt(plannedAt: number, record: HistoryRecord | undefined): Span[] {
    const { maxHoldMs = 0 } = this.#schedule.request.options
    const limitMs = this.isOn ? maxHoldMs + WORK_BEGINS_MS : Number.POSITIVE_INFINITY
    const { until } = this.#own
    const own = { ...this.#own, until: typeof until === 'number' ? until : this.#heldUntil(until) }
    return [own, ...(record ? this.#recordedRuns(plannedAt, record) : [])]
      .map((run) => ({ ...run, until: Math.min(run.until, run.from + limitMs) }))
      .filter((run) => run.from < plannedAt && plannedAt <= run.until)
  }

  /**
   * A run without a recorded end may have died, and a lost one may have lost the key long before its end. These count
   * only if a replica has moved the registration past the time, or as far as this one has seen them hold the key.
   */
  #recordedRuns(plannedAt: number, record: HistoryRecord): Span[] {
    const latest = record.runs.find(({ attempt }) => attempt > 0)
    const isPassed = plannedAt <= (record.registration(this.#schedule.calendar)?.through ?? NEVER)
    return record.runs.flatMap((run) => {
      const { slot, outcome, startedAt: from, endedAt = Number.POSITIVE_INFINITY, trigger } = run
      const isCertain = /succeeded|failed/.test(outcome) || (isPassed && (run === latest || outcome === 'lost'))
      const seenAt = run === latest && isHeldBy(run, this.#seen.holding) ? this.#seen.at : NEVER
      const until = isCertain ? endedAt : Math.min(endedAt, seenAt)
      return slot === plannedAt || from === undefined ? [] : { from, until, triggeredFor: trigger?.plannedAt }
    })
  }

  /** A process that was frozen notices late that its lease has expired. */
  #heldUntil(lease: ActiveLease): number {
    const { clock } = this.#schedule.jobs
    return clock.wall() - Math.max(clock.now() - lease.deadline, 0)
  }
}
