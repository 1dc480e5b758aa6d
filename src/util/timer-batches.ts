import { inRootContext } from '../runtime/async-context.js'
import type { Clock, Timer, TimerOptions } from '../runtime/environment.js'
import { LinkedList, ListNode } from './linked-list.js'

export interface TimerTarget {
  onTimer(): void
}

/** Removing the node cancels the timer. */
export type BatchedTimer = ListNode<TimerTarget>

/** Closed batches are forgotten only when there are more than this, because emptying a `Map` allocates a new table. */
const KEPT_TOLERANCES = 16

/** Returns how early a timer of this duration may fire. */
export const toleranceOf = (durationMs: number): number => Math.floor(durationMs / 100)

/** Lets targets that are due at nearly the same time share one timer. Sharing makes a target early, never late. */
export class TimerBatches {
  readonly #clock: Clock
  readonly #options: TimerOptions
  /** The latest batch for each tolerance. Timers of one duration have the same tolerance and are added in order. */
  readonly #latest = new Map<number, Batch>()
  #sweepAbove = KEPT_TOLERANCES

  constructor(clock: Clock, options: TimerOptions) {
    this.#clock = clock
    this.#options = options
  }

  /** Calls the target at `dueAt` or up to `toleranceMs` earlier, outside the caller's async context. */
  add(target: TimerTarget, dueAt: number, toleranceMs: number): BatchedTimer {
    return this.set(new ListNode(target), dueAt, toleranceMs)
  }

  /** Like `add`, but reuses a timer, and cancels it first if it is pending. */
  set(timer: BatchedTimer, dueAt: number, toleranceMs: number): BatchedTimer {
    timer.remove()
    const latest = this.#latest.get(toleranceMs)
    const fits = latest?.isOpen && dueAt >= latest.dueAt && dueAt <= latest.dueAt + toleranceMs
    return (fits ? latest : this.#createBatch(dueAt, toleranceMs)).targets.append(timer)
  }

  #createBatch(dueAt: number, toleranceMs: number): Batch {
    const latest = this.#latest
    if (latest.size > this.#sweepAbove) {
      for (const [tolerance, batch] of latest) if (!batch.isOpen) latest.delete(tolerance)
      this.#sweepAbove = KEPT_TOLERANCES + 2 * latest.size
    }
    const batch = new Batch(this.#clock, dueAt, this.#options)
    latest.set(toleranceMs, batch)
    return batch
  }
}

class Batch {
  readonly dueAt: number
  readonly targets = new LinkedList<TimerTarget>(this.#close.bind(this))
  /** Whether more targets may join. */
  isOpen = true
  readonly #timer: Timer

  constructor(clock: Clock, dueAt: number, options: TimerOptions) {
    this.dueAt = dueAt
    this.#timer = inRootContext(clock.timer, clock, Math.max(dueAt - clock.now(), 0), this.#fire.bind(this), options)
  }

  #close(): void {
    this.isOpen = false
    this.#timer.cancel()
  }

  #fire(): void {
    this.#close()
    while (this.targets.size > 0) this.targets.shift()?.onTimer()
  }
}
