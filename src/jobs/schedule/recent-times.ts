import type { ScheduleOutlook } from '../history/events.js'
import { type PlannedTime, packTime, planTime, unpackTime } from './planned-time.js'
import { MISS_DELAY_MS, type Schedule, windowEnd } from './schedule.js'

const MAX_TIMES = 64

/** The latest planned times of a schedule. It keeps several, because the wall clock can step back. */
export class RecentTimes implements ScheduleOutlook {
  readonly #schedule: Schedule
  /** Oldest first. Two arrays take a quarter of the memory of a map. */
  readonly #ats: number[] = []
  /** A finished time is reduced to a number once its window has closed. */
  readonly #entries: (PlannedTime | number)[] = []

  constructor(schedule: Schedule) {
    this.#schedule = schedule
  }

  get(at: number): PlannedTime | undefined {
    const entry = this.#entries[this.#ats.indexOf(at)]
    return typeof entry === 'number' ? unpackTime(at, entry) : entry
  }

  plans(at: number): boolean {
    try {
      return this.#schedule.calendar.latest(at) === at
    } catch {
      // A trigger can name a date that is beyond the calendar's range.
      return false
    }
  }

  retriesUntil(at: number): number | undefined {
    const time = this.get(at)
    return time && !time.ending ? windowEnd(this.#schedule, at, time.aliveAt) + MISS_DELAY_MS : undefined
  }

  /** Returns the times that have not been reduced, which include all unfinished ones. */
  detailed(): PlannedTime[] {
    return this.#entries.filter((entry) => typeof entry !== 'number')
  }

  /** Call this when another time has become the current one. No other is changed after it has finished. */
  moveTo(at: number): PlannedTime {
    const time = this.get(at) ?? planTime(this.#schedule, at)
    this.#reduce()
    if (!this.#ats.includes(at)) this.#ats.push(at)
    this.#entries[this.#ats.indexOf(at)] = time
    if (this.#ats.length > MAX_TIMES) for (const list of [this.#ats, this.#entries]) list.shift()
    return time
  }

  /** Until a window has closed, an alert can depend on when its time was last alive. */
  #reduce(): void {
    const wallMs = this.#schedule.jobs.clock.wall()
    for (const time of this.detailed())
      if (time.ending && wallMs > windowEnd(this.#schedule, time.at, time.aliveAt) + MISS_DELAY_MS)
        this.#entries[this.#ats.indexOf(time.at)] = packTime(time, time.ending)
  }
}
