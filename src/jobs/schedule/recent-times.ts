import type { ScheduleOutlook } from '../history/events.js'
import { type PlannedTime, packTime, planTime, unpackTime } from './planned-time.js'
import { MISS_DELAY_MS, type Schedule, windowEnd } from './schedule.js'

const MAX_TIMES = 64

/** The latest planned times of a schedule. It keeps several, because the wall clock can step back. */
export class RecentTimes implements ScheduleOutlook {
  readonly #schedule: Schedule
  /** Oldest first. Two arrays take a quarter of the memory of a map. */
  readonly #plannedAts: number[] = []
  /** A finished time is reduced to a number once its window has closed. */
  readonly #entries: (PlannedTime | number)[] = []

  constructor(schedule: Schedule) {
    this.#schedule = schedule
  }

  get(plannedAt: number): PlannedTime | undefined {
    const entry = this.#entries[this.#plannedAts.indexOf(plannedAt)]
    return typeof entry === 'number' ? unpackTime(plannedAt, entry) : entry
  }

  plans(time: number): boolean {
    try {
      return this.#schedule.calendar.latest(time) === time
    } catch {
      // A trigger can name a date that is beyond the calendar's range.
      return false
    }
  }

  retriesUntil(plannedAt: number): number | undefined {
    const time = this.get(plannedAt)
    return time && !time.ending ? windowEnd(this.#schedule, plannedAt, time.aliveAt) + MISS_DELAY_MS : undefined
  }

  /** Returns the times that have not been reduced, which include all unfinished ones. */
  detailed(): PlannedTime[] {
    return this.#entries.filter((entry) => typeof entry !== 'number')
  }

  /** Call this when another time has become the current one. No other is changed after it has finished. */
  moveTo(plannedAt: number): PlannedTime {
    const time = this.get(plannedAt) ?? planTime(this.#schedule, plannedAt)
    this.#reduce()
    if (!this.#plannedAts.includes(plannedAt)) this.#plannedAts.push(plannedAt)
    this.#entries[this.#plannedAts.indexOf(plannedAt)] = time
    if (this.#plannedAts.length > MAX_TIMES) for (const list of [this.#plannedAts, this.#entries]) list.shift()
    return time
  }

  /** Until a window has closed, an alert can depend on when its time was last alive. */
  #reduce(): void {
    const wallMs = this.#schedule.jobs.clock.wall()
    for (const time of this.detailed())
      if (time.ending && wallMs > windowEnd(this.#schedule, time.plannedAt, time.aliveAt) + MISS_DELAY_MS)
        this.#entries[this.#plannedAts.indexOf(time.plannedAt)] = packTime(time, time.ending)
  }
}
