/**
 * Limits how many schedules of one `Leases` update their histories at once. Schedules that are declared together all
 * read their histories, and write them if they are new. Thousands of them would queue in the store until they time out.
 */
import type { Environment } from '../../runtime/environment.js'
import type { Cancellation } from '../../store.js'
import { Alarm } from '../tasks.js'
import type { Sleeper } from './waiting.js'

const MAX_UPDATES = 128
/** An update that takes longer is probably stuck. It goes on, but gives its place to another. */
const MAX_STAY_MS = 5_000

export class UpdateQueue {
  readonly #environment: Environment
  /** When each place was given out, on the monotonic clock. Oldest first. */
  readonly #updating = new Map<Sleeper, number>()
  readonly #waiting = new Set<Sleeper>()
  /** The waiting schedules, and some that have left since. Those whose last update has failed go last. */
  readonly #first: Sleeper[] = []
  readonly #last: Sleeper[] = []
  readonly #nextExpiry: Alarm

  constructor(environment: Environment, closing: Cancellation) {
    this.#environment = environment
    this.#nextExpiry = new Alarm(environment.clock, closing, () => this.#expire())
  }

  /** Returns whether the update may begin. Otherwise the schedule must ask again when it is woken. */
  enter(sleeper: Sleeper, hasFailed: boolean): boolean {
    if (this.#updating.has(sleeper)) return true
    if (this.#updating.size < MAX_UPDATES) {
      this.#updating.set(sleeper, this.#environment.clock.now())
      return true
    }
    const candidates = hasFailed ? this.#last : this.#first
    if (!this.#waiting.has(sleeper)) candidates.push(sleeper)
    this.#waiting.add(sleeper)
    this.#planExpiry()
    return false
  }

  /** Call this after each update, and when the schedule no longer wants one. */
  leave(sleeper: Sleeper): void {
    this.#waiting.delete(sleeper)
    if (this.#updating.delete(sleeper)) this.#admitWaiting()
  }

  /** Each replica draws its own order, so that the replicas seldom want the same history at once. */
  #admitWaiting(): void {
    const { clock, random } = this.#environment
    while (this.#first.length + this.#last.length > 0 && this.#updating.size < MAX_UPDATES) {
      const candidates = this.#first.length > 0 ? this.#first : this.#last
      const index = Math.floor(random.next() * candidates.length)
      const next = candidates[index] as Sleeper
      candidates[index] = candidates.at(-1) as Sleeper
      candidates.pop()
      if (!this.#waiting.delete(next)) continue
      this.#updating.set(next, clock.now())
      next.wake()
    }
  }

  #planExpiry(): void {
    const [oldest = 0] = this.#updating.values()
    this.#nextExpiry.within(Math.max(Math.ceil(oldest + MAX_STAY_MS - this.#environment.clock.now()), 0))
  }

  #expire(): void {
    const now = this.#environment.clock.now()
    this.#nextExpiry.clear()
    for (const [sleeper, since] of this.#updating) if (now >= since + MAX_STAY_MS) this.#updating.delete(sleeper)
    this.#admitWaiting()
    if (this.#waiting.size > 0) this.#planExpiry()
  }
}
