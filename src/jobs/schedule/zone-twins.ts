/**
 * Replicas with different time zone data compute two times for one local time. Each is the other's twin, and only one
 * of them may start. See `docs/internals/jobs.md`.
 */
import type { Registration } from '../history/format.js'
import { DAY_MS, type SlotRecord } from '../slot-record.js'
import type { Calendar } from './calendar.js'

/** A change of rules nearly always moves a zone by exactly this. */
const SHIFT_MS = 3_600_000
/** A replica with the other data can return through a rollback, so it is allowed for this long after its last sign. */
const MEMORY_MS = 7 * DAY_MS

const areClose = (earlier: number, later: number): boolean => later > earlier && later < earlier + SHIFT_MS

export class ZoneTwins {
  /** Set once a replica with other data has written the registration of this expression and zone. */
  #shift: Registration['zoneShift']
  readonly #calendar: Calendar
  readonly #isClaimed: (time: number) => boolean

  /** `isClaimed` returns whether any of the key's schedules in this replica plans a time. */
  constructor(calendar: Calendar, isClaimed: (time: number) => boolean) {
    this.#calendar = calendar
    this.#isClaimed = isClaimed
  }

  /** Call this with each version of the schedule's registration. Returns a time in it that this replica lacks. */
  examine({ next, through = next, zoneShift }: Registration): number | undefined {
    const calendar = this.#calendar
    if (calendar.timeZone === 'UTC') return undefined
    if (zoneShift && !(this.#shift && this.#shift[1] >= zoneShift[1])) this.#shift = zoneShift
    const foreign = [next, through].filter((time) => time < Number.MAX_SAFE_INTEGER && !this.#plans(time))
    const directions = foreign.map((time) => ({
      isLater: time - calendar.latest(time) <= SHIFT_MS,
      isEarlier: calendar.next(time) - time <= SHIFT_MS,
    }))
    if (directions.some(({ isLater, isEarlier }) => isLater || isEarlier)) {
      const clear = directions.find(({ isLater, isEarlier }) => isLater !== isEarlier)
      // A time between two of this replica's can be the twin of either. Taking it for the later twin skips nothing.
      const isEarlier = clear?.isEarlier ?? this.shiftAt(next)?.[0] === -SHIFT_MS
      this.#shift = [isEarlier ? -SHIFT_MS : SHIFT_MS, Math.max(next, this.#shift?.[1] ?? next)]
    }
    return foreign[0]
  }

  /** Returns what a registration whose next time is `time` passes on to other replicas. */
  shiftAt(time: number): Registration['zoneShift'] {
    return this.#shift && time <= this.#shift[1] + MEMORY_MS ? this.#shift : undefined
  }

  /** Returns how much longer the time's window stays open, because a replica that may have gone planned it later. */
  delayOf(time: number): number {
    return this.#shift && time <= this.#shift[1] ? Math.max(this.#shift[0], 0) : 0
  }

  /** Returns the time at which a replica with other data would repeat this one. */
  laterTwinOf(time: number): number | undefined {
    const [shiftMs, planned = time] = this.shiftAt(time) ?? []
    if (shiftMs !== SHIFT_MS || this.#plans(time - SHIFT_MS)) return undefined
    // If the other's clocks go forward past its time, it runs at that moment.
    const isClose = areClose(time, planned) && !this.#plans(planned) && !this.#plans(planned - SHIFT_MS)
    return isClose ? planned : this.#firstForeign(time, SHIFT_MS)
  }

  /** Returns whether `isCovered` may depend on a registration that this replica has yet to read. */
  mayBeCovered(time: number, slots: SlotRecord): boolean {
    if (this.#calendar.timeZone === 'UTC') return false
    const last = slots.entries().findLast(({ id, at }) => typeof id === 'number' && at < time)
    return last !== undefined && last.at >= time - SHIFT_MS && !this.#plans(last.at)
  }

  /** Returns whether a replica with other data has started the time's twin. `through` is that of the registration. */
  isCovered(time: number, slots: SlotRecord, isUsed: (time: number) => boolean, through = time): boolean {
    if (!this.#shift) return false
    const [shiftMs, planned] = this.#shift
    // Another schedule of the key may have used the slot. Only the registration then shows that this one has.
    const hasStarted = (at: number) => isUsed(at) && (at === through || this.#plans(at) || !this.#isClaimed(at))
    // Both windows are open at once if this one has been extended.
    if (this.delayOf(time) > 0 && !this.#plans(time + SHIFT_MS) && hasStarted(time + SHIFT_MS)) return true
    if ((shiftMs > 0 && !slots.twins.has(time)) || this.#plans(time + SHIFT_MS)) return false
    // This replica's clocks may have gone forward past the time, which brings it closer to its twin.
    const isClose = areClose(through, time) && !this.#plans(through) && !this.#plans(through + SHIFT_MS)
    const twin = isClose ? through : this.#firstForeign(time, -SHIFT_MS, hasStarted)
    return twin !== undefined && twin <= planned && hasStarted(twin)
  }

  /**
   * If the expression has consecutive hours, both replicas share all but the first and the last. Those two count as
   * twins, which keeps the number of runs.
   */
  #firstForeign(from: number, stepMs: number, mayPass = (_time: number) => true): number | undefined {
    for (let time = from + stepMs; Math.abs(time - from) < DAY_MS && mayPass(time); time += stepMs)
      if (!this.#plans(time)) return time
    return undefined
  }

  #plans(time: number): boolean {
    return this.#calendar.latest(time) === time
  }
}
