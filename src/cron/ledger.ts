/** Keeps a schedule's registration in the history, and accounts for the planned times that have passed. */

import type { ResolvedAcquireOptions } from '../core/options.js'
import type { Jobs } from '../core/patterns/history/jobs.js'
import { type HistoryRecord, MAX_SKEW_MS } from '../core/patterns/history/record.js'
import type { Change } from '../core/patterns/history/writer.js'
import type { SlotRecord } from '../core/patterns/slot-record.js'
import type { Calendar } from './calendar.js'

/** A time counts as missed this long after its window, when a start at the last moment has reached the store. */
export const MISS_DELAY_MS = 2_000
/** Computing a planned time takes about 0.25 ms, so earlier ones are left out of a count. */
const MAX_COUNTED_MISSES = 1_000
/** Two schedules for one key are expected for this long, during a rolling deploy. */
const DEPLOY_MS = 3_600_000
const MAX_UNSAVED = 10

export class Ledger {
  /** The history as last read or written. */
  record: HistoryRecord | undefined
  /** The latest planned time that an error kept this process from starting, with the error's name and code. */
  obstacle: { readonly at: number; readonly error: string } | undefined
  readonly #jobs: Jobs
  readonly #key: string
  readonly #calendar: Calendar
  readonly #catchUpMs: number
  readonly #options: ResolvedAcquireOptions
  readonly #createdAt: number
  /** Only later times are planned. */
  #since: number
  /** Where to resume if the registration is cleared or lost. */
  #cursor: number
  #wasCurrent = false
  #unsaved: Change[] = []
  /** The latest missed time that this process has reported. */
  #reported = Number.NaN

  constructor(jobs: Jobs, key: string, calendar: Calendar, catchUpMs: number, options: ResolvedAcquireOptions) {
    this.#jobs = jobs
    this.#key = key
    this.#calendar = calendar
    this.#catchUpMs = catchUpMs
    this.#options = options
    this.#createdAt = this.#since = this.#cursor = Math.floor(jobs.clock.wall())
  }

  /** Returns the last moment at which a planned time may start. */
  windowEnd(plannedAt: number): number {
    return Math.min(plannedAt + this.#catchUpMs, this.#calendar.next(plannedAt) - 1)
  }

  /** Returns whether the time is later than the registration, as far as this process knows. */
  isPlanned(time: number): boolean {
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

  async read(): Promise<HistoryRecord> {
    return this.#see(await this.#jobs.peek(this.#key))
  }

  #see(record: HistoryRecord): HistoryRecord {
    this.record = record
    const own = record.registration(this.#calendar)
    if (own) {
      this.#since = Math.min(this.#since, own.since)
      this.#cursor = this.#throughOf(record) ?? Math.min(this.#cursor, own.since)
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
    return record
  }

  /** Keeps the end of a run for the next write. */
  readonly onUnsaved = (change: Change): void => {
    this.#unsaved = [...this.#unsaved, change].slice(-MAX_UNSAVED)
  }

  get hasUnsaved(): boolean {
    return this.#unsaved.length > 0
  }

  /** Returns the change that a run makes to the registration. The caller has read `slots` under the job's lease. */
  describeRun(plannedAt: number, slots: SlotRecord): Change {
    return (record) => this.#account(record, slots, plannedAt - 1, plannedAt)
  }

  /**
   * Writes whatever the history lacks, and resolves with whether it is then up to date. `used` is a planned time whose
   * slot is known to be recorded.
   */
  async update(used: number | undefined): Promise<boolean> {
    const jobs = this.#jobs
    const closedUpTo = this.#latestClosed(jobs.clock.wall() - MISS_DELAY_MS)
    if (!this.#lacks(await this.read(), Math.max(closedUpTo, used ?? closedUpTo))) return true
    const slots = await jobs.peekSlots(this.#key)
    const unsaved = this.#unsaved
    let written: HistoryRecord | undefined
    const change: Change = (record) => {
      written = record
      for (const each of unsaved) each(record)
      if (used !== undefined && used > closedUpTo) this.#account(record, slots, used - 1, used)
      else this.#account(record, slots, closedUpTo)
    }
    if (!(await jobs.save(this.#key, jobs.writer(this.#key, this.#options), change, false))) return false
    if (written) this.#see(written)
    this.#unsaved = this.#unsaved.filter((each) => !unsaved.includes(each))
    return true
  }

  #latestClosed(time: number): number {
    const latest = this.#calendar.latest(time)
    return time > this.windowEnd(latest) ? latest : latest - 1
  }

  #lacks(record: HistoryRecord, upTo: number): boolean {
    const own = record.registration(this.#calendar)
    if (!own || !this.#wasCurrent || this.hasUnsaved) return true
    const next = this.#calendar.next(this.#cursor)
    return next <= upTo || next !== own.next || (own.due !== this.windowEnd(next) && own.order < this.#createdAt)
  }

  /** Records the times up to `closedUpTo` that have not started as missed, and moves past them and `started`. */
  #account(record: HistoryRecord, slots: SlotRecord, closedUpTo: number, started?: number): void {
    const calendar = this.#calendar
    const wallMs = this.#jobs.clock.wall()
    const own = record.registration(calendar)
    let through = this.#throughOf(record)
    const since = through === undefined ? Math.min(own?.since ?? this.#cursor, this.#cursor) : (own?.since ?? through)
    let missed: number[] = []
    let before = through
    const recordMisses = () => {
      record.addMisses(missed, before, wallMs, this.obstacle?.at === missed.at(-1) ? this.obstacle?.error : undefined)
      this.#report(missed)
      missed = []
    }
    let time = calendar.next(through ?? since)
    for (let count = 1; time <= closedUpTo; time = calendar.next(time)) {
      if (count++ === MAX_COUNTED_MISSES) time = calendar.latest(closedUpTo)
      through = time
      if (!slots.has(time) && record.attemptsAt(time) === 0 && record.runsOf(time).length === 0) missed.push(time)
      else {
        recordMisses()
        before = time
      }
    }
    recordMisses()
    if (started !== undefined) through = Math.max(through ?? started, started)
    const next = calendar.next(through ?? since)
    const deadlines = { next, due: this.windowEnd(next), laterDue: this.windowEnd(calendar.next(next)) }
    record.register({ cron: calendar.cron, timeZone: calendar.timeZone, since, through, ...deadlines }, wallMs)
  }

  /** A change can be applied more than once. */
  #report(missed: readonly number[]): void {
    const unreported = missed.slice(missed.indexOf(this.#reported) + 1)
    const latest = unreported.at(-1)
    if (latest === undefined) return
    this.#reported = latest
    this.#jobs.emit(this.#key, latest, { outcome: 'missed', count: unreported.length })
    const [from, to] = [unreported[0] ?? latest, latest].map((time) => new Date(time).toISOString())
    const count = `${unreported.length >= MAX_COUNTED_MISSES ? 'at least ' : ''}${unreported.length}`
    const runs = from === to ? `its run at ${to}` : `${count} runs, from ${from} to ${to}`
    const message =
      `The job ${JSON.stringify(this.#key)} missed ${runs}: within the catch-up ` +
      'window, no replica could reach the store and find the key free. Later misses appear only in its history.'
    this.#jobs.host.settings.warn('HOLDFAST_SCHEDULE_MISSED', message, this.#key)
  }
}
