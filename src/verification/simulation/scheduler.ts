import { nextLoopIteration } from '../../runtime/environment.js'
import { type Entry, TimerHeap } from '../../runtime/timer-heap.js'

/** A handle for cancelling a scheduled event. */
export interface Scheduled {
  cancel(): void
}

/** The number of immediates requested at once. Node.js runs them in one loop iteration, at a third of the cost. */
const IMMEDIATE_BATCH = 64
const DEFAULT_LIMIT_MS = 3_600_000

/**
 * Runs events in simulated time. All microtasks finish between two events, so ordinary asynchronous code runs in an
 * order that depends only on the events. Calls to `advance` and `runUntil` must not overlap.
 */
export class Scheduler {
  readonly #events = new TimerHeap<Entry>()
  #now = 0
  #immediates: Promise<void>[] = []
  #driving = false

  /** The time since the start, in ms. Each machine's clock is derived from it. */
  get now(): number {
    return this.#now
  }

  /** The number of scheduled events. */
  get pending(): number {
    return this.#events.size
  }

  /** Schedules `callback` for `time`. If that time has passed, it runs as soon as possible, but never synchronously. */
  at(time: number, callback: () => void): Scheduled {
    if (!(time < Number.POSITIVE_INFINITY)) throw new RangeError(`time must be a finite number, but got ${time}`)
    const event: Entry = { due: time, sequence: 0, callback }
    this.#events.add(event)
    return { cancel: () => void this.#events.cancel(event) }
  }

  /** Advances simulated time by `ms`, running the events that become due. */
  async advance(ms: number): Promise<void> {
    const until = this.#now + ms
    await this.#drive((next) => next > until)
    this.#now = Math.max(this.#now, until)
  }

  /**
   * Advances simulated time until `work` settles, and returns its result.
   * @throws Error if `work` is still pending when no events remain, or after `limitMs` of simulated time.
   */
  async runUntil<T>(work: Promise<T>, limitMs = DEFAULT_LIMIT_MS): Promise<T> {
    let settled = false
    const settle = () => {
      settled = true
    }
    work.then(settle, settle)
    const until = this.#now + limitMs
    await this.#drive((next) => settled || next > until)
    if (settled) return work
    if (this.pending === 0)
      throw new Error(`simulation stuck at ${this.#now} ms: the promise is pending, but no events are scheduled`)
    throw new Error(`timed out: the promise has not settled within ${limitMs} ms of simulated time`)
  }

  /** Advances time without running events, as a busy loop would. It can be called from an event. */
  block(ms: number): void {
    this.#now += ms
  }

  /** Runs events until none remain or `shouldStop` returns true for the time of the next one. */
  async #drive(shouldStop: (next: number) => boolean): Promise<void> {
    if (this.#driving) throw new Error('the scheduler is already running: advance and runUntil must not overlap')
    this.#driving = true
    try {
      for (;;) {
        await this.#settle()
        const event = this.#events.first
        if (!event || shouldStop(event.due)) return
        this.#now = Math.max(this.#now, event.due)
        this.#events.take()?.()
      }
    } finally {
      this.#immediates = []
      this.#driving = false
    }
  }

  /** Waits for all pending microtasks. This needs an immediate that has not fired yet. */
  #settle(): Promise<void> {
    if (this.#immediates.length === 0)
      this.#immediates = Array.from({ length: IMMEDIATE_BATCH }, nextLoopIteration).reverse()
    return this.#immediates.pop() ?? nextLoopIteration()
  }
}
