/** Keeps a schedule's registration in the history, and accounts for the planned times that have passed. */

import { wasPaused } from '../core/jobs/control/format.js'
import { confirmationOf, DEFAULT_SILENCE_MS, DEPLOY_MS, isFromFuture } from '../core/jobs/history/deadline.js'
import type { Confirmation, Registration } from '../core/jobs/history/format.js'
import type { Jobs } from '../core/jobs/history/jobs.js'
import { type HistoryRecord, MAX_SKEW_MS, type Obstacle } from '../core/jobs/history/record.js'
import type { Change } from '../core/jobs/history/writer.js'
import { sleepsWhenIdle } from '../core/jobs/idle-poll.js'
import type { SlotRecord } from '../core/jobs/slot-record.js'
import type { ResolvedAcquireOptions } from '../core/options.js'
import type { Calendar } from './calendar.js'
import { ClockCheck } from './clock-check.js'
import { HistoryPoller } from './history-poller.js'
import { inheritedTime, type Predecessor, predecessorsOf } from './predecessors.js'

/** A time counts as missed this long after its window, when a start at the last moment has reached the store. */
export const MISS_DELAY_MS = 2_000
/** Computing a planned time takes about 0.25 ms, so earlier ones are left out of a count. */
const MAX_COUNTED_MISSES = 1_000
const MAX_UNSAVED = 10
const MAX_OBSTACLES = 8
/** A scheduler counts as silent after this many intervals without a confirmation. */
const SILENT_INTERVALS = 2.5

interface Timing {
  readonly catchUpMs: number
  readonly idlePollMs: number
}

export class ScheduleHistory {
  /** The history as last read or written, with whatever the store has lost since an earlier read. */
  record: HistoryRecord | undefined
  /** What last kept this process from starting each recent planned time. */
  readonly #obstacles = new Map<number, Obstacle>()
  readonly clockCheck: ClockCheck
  /** What the registration says about `idlePollMs`, and whether the store has had that since this process began. */
  readonly #idlePollMs: number | undefined
  #isPollPublished = false
  readonly #poller: HistoryPoller
  readonly #jobs: Jobs
  readonly #key: string
  readonly #calendar: Calendar
  readonly #catchUpMs: number
  readonly #options: ResolvedAcquireOptions
  #createdAt: number
  /** Only later times are planned. */
  #since: number
  /** Where to resume if the registration is cleared or lost. */
  #cursor: number
  #wasCurrent = false
  /** Most reads of a waiting replica find this unchanged. */
  #lastRead: HistoryRecord | undefined
  /** Whether the store lacks something that `record` has. */
  #isStoreBehind = false
  #unsaved: Change[] = []
  /** Called when the end of a run could not be stored, which can be long after the run. */
  onBehind: (() => void) | undefined
  /** Called with each reading of the history. */
  onRecord: ((record: HistoryRecord) => void) | undefined
  /** The latest missed time that this process has reported. */
  #reported = Number.NaN
  /** When a restart grace period last refused a start, before this schedule had stored anything. */
  #inGraceAt = Number.NEGATIVE_INFINITY
  #hasWritten = false

  constructor(
    jobs: Jobs,
    key: string,
    calendar: Calendar,
    { catchUpMs, idlePollMs }: Timing,
    options: ResolvedAcquireOptions,
  ) {
    this.#jobs = jobs
    this.#poller = HistoryPoller.of(jobs, idlePollMs)
    this.#idlePollMs = sleepsWhenIdle(idlePollMs) ? Math.min(idlePollMs, Number.MAX_SAFE_INTEGER) : undefined
    this.clockCheck = new ClockCheck(jobs, key)
    this.#key = key
    this.#calendar = calendar
    this.#catchUpMs = catchUpMs
    this.#options = options
    this.#createdAt = this.#since = this.#cursor = Math.floor(jobs.clock.wall())
  }

  /** Returns the last moment at which a planned time may start, or be retried after a failure at `from`. */
  windowEnd(plannedAt: number, from = plannedAt): number {
    return Math.min(from + this.#catchUpMs, this.#calendar.next(plannedAt) - 1)
  }

  /** Returns the first moment after `after` at which a time that is not accounted for can be recorded as missed. */
  nextMissAt(after: number): number {
    const calendar = this.#calendar
    const times = [calendar.next(this.#cursor), calendar.latest(after), calendar.next(after)]
    const ends = times.filter((time) => time > this.#cursor).map((time) => this.windowEnd(time))
    const predecessors = this.record ? predecessorsOf(this.record, calendar, this.#since, after) : []
    ends.push(...predecessors.map(({ registration }) => registration.due))
    return Math.min(...ends.map((end) => end + MISS_DELAY_MS + 1).filter((at) => at > after))
  }

  /** Returns whether the job was paused during the window of a planned time, which is then not missed. */
  isExcused(plannedAt: number): boolean {
    const control = this.#jobs.controls.known(this.#key)
    return control.pauses.length > 0 && wasPaused(control, plannedAt, this.windowEnd(plannedAt))
  }

  /** The times that a new schedule misses while it waits for a new server are recorded, but need no second warning. */
  noteRestartGrace(): void {
    if (!this.#hasWritten) this.#inGraceAt = this.#jobs.clock.wall()
  }

  noteObstacle(plannedAt: number, obstacle: Obstacle): void {
    const [oldest = plannedAt] = this.#obstacles.set(plannedAt, obstacle).keys()
    if (this.#obstacles.size > MAX_OBSTACLES) this.#obstacles.delete(oldest)
  }

  /** Returns whether the time is later than the registration, as far as this process knows. */
  isPlanned(time: number): boolean {
    if (this.clockCheck.isBehind) return false
    const wallMs = this.#jobs.clock.wall()
    // The clock was wrong, and has been corrected.
    if (this.#since > wallMs + MAX_SKEW_MS) this.#since = this.#cursor = Math.floor(wallMs)
    return time > this.#since
  }

  /** Returns whether the time was recorded as missed, or a later one has started. */
  isPassed(time: number): boolean {
    const through = this.record && this.#throughOf(this.record)
    if (through === undefined || time > through) return false
    return time < through || !!this.record?.runs.some(({ slot, outcome }) => slot === time && outcome === 'missed')
  }

  /** Ignores a position that a wrong clock has put in the future. */
  #throughOf(record: HistoryRecord): number | undefined {
    const through = record.registration(this.#calendar)?.through
    return through !== undefined && through <= this.#jobs.clock.wall() + MAX_SKEW_MS ? through : undefined
  }

  async read(sinceGrantTo?: string): Promise<HistoryRecord> {
    this.#lastRead = await this.#jobs.peek(
      this.#key,
      this.#lastRead === this.record ? this.record : undefined,
      sinceGrantTo,
    )
    return this.#see(this.#lastRead)
  }

  #see(record: HistoryRecord): HistoryRecord {
    const wallMs = this.#jobs.clock.wall()
    if (record !== this.record) this.#isStoreBehind = !!this.record && record.restore(this.record, wallMs)
    this.record = record
    const own = record.registration(this.#calendar)
    if (!this.#checkClock(own ?? record.schedules[0], wallMs)) return record
    const inherited =
      own || this.#wasCurrent ? undefined : inheritedTime(record, this.#calendar, this.#createdAt, wallMs)
    if (inherited !== undefined) this.#since = this.#cursor = Math.min(this.#since, inherited - 1)
    if (own) {
      this.#since = Math.min(this.#since, own.since)
      this.#cursor = this.#throughOf(record) ?? Math.min(this.#cursor, own.since)
      this.#isPollPublished ||= own.confirmed?.idlePollMs === this.#idlePollMs
      this.#wasCurrent ||= own === record.schedules[0]
    }
    const other = record.schedules.find(
      (each) => each !== own && each.order > Math.max(this.#createdAt, each.since) + DEPLOY_MS,
    )
    if (other) {
      const names = [this.#calendar, other].map(({ cron, timeZone }) => `"${cron}" (${timeZone})`).join(' and ')
      const message = `The job ${JSON.stringify(this.#key)} has two schedules, ${names}. Give all replicas the same.`
      this.#jobs.host.settings.warn('HOLDFAST_SCHEDULE_CONFLICT', message, this.#key)
    }
    this.onRecord?.(record)
    return record
  }

  /** Returns whether this replica takes part in the job. */
  #checkClock(registration: Registration | undefined, wallMs: number): boolean {
    const wasBehind = this.clockCheck.isBehind
    this.clockCheck.examine(registration)
    if (this.clockCheck.isBehind) return false
    const isCorrected = wasBehind && !(registration && isFromFuture(registration, wallMs))
    if (isCorrected) this.#createdAt = this.#since = this.#cursor = Math.floor(wallMs)
    return true
  }

  /** Keeps the end of a run for the next write. */
  readonly onUnsaved = (change: Change): void => {
    this.#unsaved = [...this.#unsaved, change].slice(-MAX_UNSAVED)
    this.onBehind?.()
  }

  get hasUnsaved(): boolean {
    return this.#unsaved.length > 0
  }

  /** Returns the change that a run makes to the registration. The caller has read `slots` under the job's lease. */
  describeRun(plannedAt: number, slots: SlotRecord): Change {
    return (record) => this.#account(record, slots, plannedAt - 1, plannedAt)
  }

  /** Like `describeRun`. It records the earlier misses first, so that a successful trigger ends their problem. */
  describeTrigger(slots: SlotRecord): Change {
    const closedUpTo = this.#latestClosed()
    return (record) => this.#account(record, slots, this.#stillClosed(closedUpTo))
  }

  /**
   * Writes whatever the history lacks, and resolves with whether it is then up to date. `used` is a planned time whose
   * slot is known to be recorded. With `mayConfirm`, a confirmation that has grown old is reason enough to write.
   */
  async update(used: number | undefined, mayConfirm: boolean, mayBeBusy: boolean): Promise<boolean> {
    const jobs = this.#jobs
    const closedUpTo = this.#latestClosed()
    const seen = await this.read()
    const isNeeded =
      this.#lacks(seen, Math.max(closedUpTo, used ?? closedUpTo)) ||
      (mayConfirm && this.#isUnconfirmed(seen) && this.#poller.admitConfirmation())
    if (!isNeeded || jobs.isClosed || this.clockCheck.isBehind) return !this.hasUnsaved
    const mayMiss = this.#calendar.next(this.#cursor) <= closedUpTo || this.#otherSchedules(seen).length > 0
    const [slots] = await Promise.all([jobs.peekSlots(this.#key), mayMiss && jobs.controls.refresh(this.#key)])
    const unsaved = this.#unsaved
    let written: HistoryRecord | undefined
    const change: Change = (record) => {
      written = record
      for (const each of unsaved) each(record)
      const upTo = this.#stillClosed(closedUpTo)
      if (used === undefined || used <= upTo) return this.#account(record, slots, upTo)
      this.#account(record, slots, used - 1, used)
      record.keepPromise(used, slots, jobs.clock.wall())
    }
    if (!(await jobs.save(this.#key, jobs.writer(this.#key, this.#options), change, false, mayBeBusy))) return false
    if (written) this.#see(written)
    this.#unsaved = this.#unsaved.filter((each) => !unsaved.includes(each))
    return !this.hasUnsaved
  }

  #otherSchedules(record: HistoryRecord): Registration[] {
    return record.schedules.filter((each) => each !== record.registration(this.#calendar))
  }

  /** Returns the time up to which no planned time can start any more. */
  #latestClosed(): number {
    const wallMs = this.#jobs.clock.wall()
    const current = this.#calendar.latest(wallMs)
    if (this.isExcused(current)) return current
    const time = wallMs - MISS_DELAY_MS
    const latest = this.#calendar.latest(time)
    return time > this.windowEnd(latest) ? latest : latest - 1
  }

  /** A time that seemed to be within a pause is open again once this process has learned of an earlier resume. */
  #stillClosed(closedUpTo: number): number {
    return Math.min(closedUpTo, this.#latestClosed())
  }

  #lacks(record: HistoryRecord, upTo: number): boolean {
    const own = record.registration(this.#calendar)
    if (!own || !this.#wasCurrent || this.hasUnsaved || this.#isStoreBehind) return true
    // Where replicas differ, the one that polls most often decides which triggers are accepted.
    if (!this.#isPollPublished || (own.confirmed?.idlePollMs ?? 0) > (this.#idlePollMs ?? 0)) return true
    const wallMs = this.#jobs.clock.wall()
    const isLeftBehind = ({ registration }: Predecessor) => wallMs > registration.due + MISS_DELAY_MS
    if (predecessorsOf(record, this.#calendar, own.since, wallMs).some(isLeftBehind)) return true
    const next = this.#calendar.next(this.#cursor)
    return next <= upTo || next !== own.next || (own.due !== this.windowEnd(next) && own.order < this.#createdAt)
  }

  /** Older monitors follow the schedule that was written last, so one that has lost that place takes it back. */
  #isUnconfirmed(record: HistoryRecord): boolean {
    const own = record.registration(this.#calendar)
    const wallMs = this.#jobs.clock.wall()
    if (!own?.confirmed || own !== record.schedules[0] || isFromFuture(own, wallMs)) return true
    const { at, by } = own.confirmed
    return wallMs >= at + Math.min(this.#poller.confirmEveryMs, (by - at) / SILENT_INTERVALS)
  }

  #confirm(previous: Confirmation | undefined, wallMs: number, due: number): Confirmation {
    const at = Math.floor(wallMs)
    const since = previous && at <= previous.by ? Math.min(previous.since, at) : at
    const by = at + Math.ceil(SILENT_INTERVALS * this.#poller.confirmEveryMs)
    if (this.#idlePollMs === undefined) return { at, since, by }
    // However long a schedule sleeps, it writes the start or the miss of its next time.
    return { at, since, by: Math.min(by, Math.max(due, at) + DEFAULT_SILENCE_MS), idlePollMs: this.#idlePollMs }
  }

  /** Records the times up to `closedUpTo` that have not started as missed, and moves past them and `started`. */
  #account(record: HistoryRecord, slots: SlotRecord, closedUpTo: number, started?: number): void {
    const calendar = this.#calendar
    const wallMs = this.#jobs.clock.wall()
    this.#hasWritten = true
    if (this.record) record.restore(this.record, wallMs)
    const own = record.registration(calendar)
    let through = this.#throughOf(record)
    const since = through === undefined ? Math.min(own?.since ?? this.#cursor, this.#cursor) : (own?.since ?? through)
    // A schedule that returns after a silence takes over for the second time.
    const takeover = own && confirmationOf(own).by < this.#createdAt ? Math.max(since, this.#createdAt) : since
    for (const each of predecessorsOf(record, calendar, takeover, wallMs)) this.#settle(record, slots, each)
    through = this.#recordMisses(record, slots, calendar, through ?? since, closedUpTo) ?? through
    if (started !== undefined) through = Math.max(through ?? started, started)
    const next = calendar.next(through ?? since)
    const deadlines = { next, due: this.windowEnd(next), laterDue: this.windowEnd(calendar.next(next)) }
    const confirmed = this.#confirm(own?.confirmed, wallMs, deadlines.due)
    record.register(
      { cron: calendar.cron, timeZone: calendar.timeZone, since, through, ...deadlines, confirmed },
      wallMs,
    )
  }

  /** Accounts for the closed times of an earlier schedule. Its window is taken from its next time. */
  #settle(record: HistoryRecord, slots: SlotRecord, { registration, calendar, until }: Predecessor): void {
    const windowEnd = (time: number) => Math.min(time + registration.due - registration.next, calendar.next(time) - 1)
    const latest = calendar.latest(until)
    const isClosed = this.#jobs.clock.wall() > windowEnd(latest) + MISS_DELAY_MS
    const through = this.#recordMisses(record, slots, calendar, registration.next - 1, isClosed ? latest : latest - 1)
    if (through === undefined) return
    const next = calendar.next(through)
    record.advance(registration, { through, next, due: windowEnd(next), laterDue: windowEnd(calendar.next(next)) })
  }

  /** Examines the times later than `after`, up to `upTo`, and returns the last of them. */
  #recordMisses(record: HistoryRecord, slots: SlotRecord, calendar: Calendar, after: number, upTo: number) {
    const wallMs = this.#jobs.clock.wall()
    let missed: number[] = []
    let before = after
    let through: number | undefined
    const flush = () => {
      record.addMisses(missed, before, wallMs, this.#obstacles.get(missed.at(-1) ?? Number.NaN))
      this.#report(missed)
      missed = []
    }
    for (let count = 1, time = calendar.next(after); time <= upTo; time = calendar.next(time)) {
      if (count++ === MAX_COUNTED_MISSES) time = calendar.latest(upTo)
      through = time
      const hasStarted = slots.hasRun(time, wallMs) || record.attemptsAt(time) > 0 || record.runsOf(time).length > 0
      if (!hasStarted && !this.isExcused(time)) missed.push(time)
      else {
        flush()
        record.keepPromise(time, slots, wallMs)
        before = time
      }
    }
    flush()
    return through
  }

  /** A change can be applied more than once. */
  #report(missed: readonly number[]): void {
    const unreported = missed.slice(missed.indexOf(this.#reported) + 1)
    const latest = unreported.at(-1)
    if (latest === undefined) return
    this.#reported = latest
    this.#jobs.emit(this.#key, latest, { outcome: 'missed', count: unreported.length })
    const isOwn = unreported.every((time) => time > this.#createdAt)
    if (isOwn && this.windowEnd(latest) <= this.#inGraceAt + MISS_DELAY_MS) return
    const [from, to] = [unreported[0] ?? latest, latest].map((time) => new Date(time).toISOString())
    const count = `${unreported.length >= MAX_COUNTED_MISSES ? 'at least ' : ''}${unreported.length}`
    const runs = from === to ? `its run at ${to}` : `${count} runs, from ${from} to ${to}`
    const cause = this.#obstacles.get(latest)?.error
    const message =
      `The job ${JSON.stringify(this.#key)} missed ${runs}: the store has no record of a start ` +
      `within the catch-up window${cause ? ` (${cause})` : ''}. For later misses, see its history or use onAlert.`
    this.#jobs.host.settings.warn('HOLDFAST_SCHEDULE_MISSED', message, this.#key)
  }
}
