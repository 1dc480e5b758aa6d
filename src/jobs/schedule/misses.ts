/** Records the planned times that did not start, with what kept them from it, and reports them. */

import { BoundedMap } from '../../util/bounded-map.js'
import { DOUBTS } from '../history/job-run.js'
import { addUnrecordedStart, type HistoryRecord, type Obstacle } from '../history/record.js'
import type { SlotRecord } from '../slot-record.js'
import type { Calendar } from './calendar.js'
import type { Predecessor } from './predecessors.js'
import { MISS_DELAY_MS, type Schedule, windowEnd } from './schedule.js'
import type { Skips } from './skips.js'

/** Computing a planned time takes about 0.25 ms, so earlier ones are left out of a count. */
const MAX_COUNTED = 1_000
const MAX_OBSTACLES = 8

export class Misses {
  readonly #schedule: Schedule
  readonly #skips: Skips
  readonly #createdAt: number
  /** What last kept this process from starting each recent planned time. */
  #obstacles: BoundedMap<number, Obstacle> | undefined
  /** The latest missed time that this process has reported. */
  #reported = Number.NaN
  /** When a restart grace period last refused a start, before this schedule had stored anything. */
  #inGraceAt = Number.NEGATIVE_INFINITY
  #hasWritten = false

  constructor(schedule: Schedule, skips: Skips) {
    this.#schedule = schedule
    this.#skips = skips
    this.#createdAt = Math.floor(schedule.jobs.clock.wall())
  }

  noteObstacle(plannedAt: number, obstacle: Obstacle): void {
    this.#obstacles ??= new BoundedMap(MAX_OBSTACLES)
    this.#obstacles.set(plannedAt, obstacle)
  }

  /** The times that a new schedule misses while it waits for a new server are recorded, but need no second warning. */
  noteRestartGrace(): void {
    if (!this.#hasWritten) this.#inGraceAt = this.#schedule.jobs.clock.wall()
  }

  /** Examines the times later than `after`, up to `upTo`, and returns the last of them. */
  record(record: HistoryRecord, slots: SlotRecord, calendar: Calendar, after: number, upTo: number) {
    const wallMs = this.#schedule.jobs.clock.wall()
    const isUsed = (plannedAt: number) => slots.hasRun(plannedAt, wallMs) || record.attemptsAt(plannedAt) > 0
    const isCovered = (plannedAt: number) =>
      calendar === this.#schedule.calendar && this.#schedule.twins.isCovered(plannedAt, slots, isUsed, after)
    let missed: number[] = []
    let before = after
    let through: number | undefined
    this.#hasWritten = true
    const flush = () => {
      record.addMisses(missed, before, wallMs, this.#obstacles?.get(missed.at(-1) ?? Number.NaN))
      this.#report(missed, record)
      missed = []
    }
    for (let count = 1, plannedAt = calendar.next(after); plannedAt <= upTo; plannedAt = calendar.next(plannedAt)) {
      if (count++ === MAX_COUNTED) plannedAt = calendar.latest(upTo)
      through = plannedAt
      const hasStarted = isUsed(plannedAt) || record.runsOf(plannedAt).length > 0 || isCovered(plannedAt)
      if (!hasStarted && !this.#skips.excuses(plannedAt, record)) missed.push(plannedAt)
      else {
        flush()
        addUnrecordedStart(record, plannedAt, slots, wallMs)
        before = plannedAt
      }
    }
    flush()
    return through
  }

  /** Accounts for the closed times of an earlier schedule. Its window is taken from its next time. */
  settle(record: HistoryRecord, slots: SlotRecord, { registration, calendar, until }: Predecessor): void {
    const endOf = (plannedAt: number) =>
      Math.min(plannedAt + registration.due - registration.next, calendar.next(plannedAt) - 1)
    const latest = calendar.latest(until)
    const isClosed = this.#schedule.jobs.clock.wall() > endOf(latest) + MISS_DELAY_MS
    const through = this.record(record, slots, calendar, registration.next - 1, isClosed ? latest : latest - 1)
    if (through === undefined) return
    const next = calendar.next(through)
    record.advance(registration, { through, next, due: endOf(next), laterDue: endOf(calendar.next(next)) })
  }

  /** The writer repeats a change after a failure, so some of these times may have been reported already. */
  #report(missed: readonly number[], record: HistoryRecord): void {
    const { jobs, key } = this.#schedule
    const unreported = missed.slice(missed.indexOf(this.#reported) + 1)
    const latest = unreported.at(-1)
    if (latest === undefined) return
    this.#reported = latest
    jobs.emit(key, latest, { outcome: 'missed', count: unreported.length })
    const isOwn = unreported.every((plannedAt) => plannedAt > this.#createdAt)
    if (isOwn && windowEnd(this.#schedule, latest) <= this.#inGraceAt + MISS_DELAY_MS) return
    const [from, to] = [unreported[0] ?? latest, latest].map((plannedAt) => new Date(plannedAt).toISOString())
    const count = `${unreported.length >= MAX_COUNTED ? 'at least ' : ''}${unreported.length}`
    const runs = from === to ? `its run at ${to}` : `${count} runs, from ${from} to ${to}`
    const cause = this.#obstacles?.get(latest)?.error
    const advice = this.#skips.adviceFor(latest, record)
    const hasLostRuns = !!record.lost
    const warning = jobs.findLoss().then((loss) => {
      const isInDoubt = hasLostRuns || Number(unreported[0]) <= Number(loss?.at)
      const doubt = isInDoubt ? `The store may have lost records, so the job ${DOUBTS.miss}. ` : ''
      const message =
        `The job ${JSON.stringify(key)} missed ${runs}: the store has no record of a start ` +
        `within the catch-up window${cause ? ` (${cause})` : ''}. ${doubt}${advice}` +
        'For later misses, see its history or use onAlert.'
      jobs.host.settings.warn('HOLDFAST_SCHEDULE_MISSED', message, key)
    })
    jobs.track(warning)
  }
}
