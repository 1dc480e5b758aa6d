/**
 * Limits how many schedules of one `Leases` do a background task at once. Schedules are often declared together, and
 * due together. The requests of thousands of them would queue in the store, where they time out and delay renewals.
 */
import type { Environment } from '../../runtime/environment.js'
import type { Cancellation } from '../../store.js'
import { Alarm } from '../tasks.js'

/** A task that takes longer is probably stuck. It goes on, but gives its place to another. */
export const MAX_TURN_MS = 5_000

/** The queue wakes a task when its turn has come. */
export interface Task {
  wake(): void
}

export class TurnQueue {
  /** Whether the last task to give up its place had failed or was stuck. */
  isFailing = false
  readonly #places: number
  readonly #environment: Environment
  /** When each turn began, on the monotonic clock. Oldest first. */
  readonly #turns = new Map<Task, number>()
  readonly #waiting = new Set<Task>()
  /** The waiting tasks, and some that have left since. */
  readonly #first: Task[] = []
  readonly #last: Task[] = []
  readonly #nextExpiry: Alarm

  constructor(places: number, environment: Environment, closing: Cancellation) {
    this.#places = places
    this.#environment = environment
    this.#nextExpiry = new Alarm(environment.clock, closing, () => this.#expire())
  }

  /** Returns whether the task may begin. Otherwise it must ask again when it is woken. */
  enter(task: Task, goesLast: boolean): boolean {
    if (this.#turns.has(task)) return true
    if (this.#turns.size < this.#places) {
      this.#turns.set(task, this.#environment.clock.now())
      return true
    }
    const candidates = goesLast ? this.#last : this.#first
    if (!this.#waiting.has(task)) candidates.push(task)
    this.#waiting.add(task)
    this.#planExpiry()
    return false
  }

  /** Call this when the task is no longer wanted, and with `hasFailed` when it has ended. */
  leave(task: Task, hasFailed = this.isFailing): void {
    this.isFailing = hasFailed
    this.#waiting.delete(task)
    if (this.#turns.delete(task)) this.#admitWaiting()
  }

  /** Each replica draws its own order, so that the replicas seldom want the same history at once. */
  #admitWaiting(): void {
    const { clock, random } = this.#environment
    while (this.#first.length + this.#last.length > 0 && this.#turns.size < this.#places) {
      const candidates = this.#first.length > 0 ? this.#first : this.#last
      const index = Math.floor(random.next() * candidates.length)
      const next = candidates[index] as Task
      candidates[index] = candidates.at(-1) as Task
      candidates.pop()
      if (!this.#waiting.delete(next)) continue
      this.#turns.set(next, clock.now())
      next.wake()
    }
  }

  #planExpiry(): void {
    const [oldest = 0] = this.#turns.values()
    this.#nextExpiry.within(Math.max(Math.ceil(oldest + MAX_TURN_MS - this.#environment.clock.now()), 0))
  }

  #expire(): void {
    const now = this.#environment.clock.now()
    this.#nextExpiry.clear()
    for (const [task, since] of this.#turns) if (now >= since + MAX_TURN_MS) this.isFailing = this.#turns.delete(task)
    this.#admitWaiting()
    if (this.#waiting.size > 0) this.#planExpiry()
  }
}
