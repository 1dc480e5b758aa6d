import { inRootContext } from '../runtime/async-context.js'
import type { Clock, TimerOptions } from '../runtime/environment.js'
import { LinkedList, ListNode } from './linked-list.js'

export interface TimerTarget {
  onTimer(): void
}

/** Removing the node cancels the timer. */
export type BatchedTimer = ListNode<TimerTarget>

interface Batch {
  readonly dueAt: number
  readonly targets: LinkedList<TimerTarget>
}

/** Returns how early a timer of this duration may fire. */
export const toleranceOf = (durationMs: number): number => Math.floor(durationMs / 100)

/** Lets targets that are due at nearly the same time share one timer. Sharing makes a target early, never late. */
export class TimerBatches {
  readonly #clock: Clock
  readonly #options: TimerOptions
  /** The latest batch for each tolerance. Timers of one duration have the same tolerance and are added in order. */
  readonly #latest = new Map<number, Batch>()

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
    const fits = latest && dueAt >= latest.dueAt && dueAt <= latest.dueAt + toleranceMs
    return (fits ? latest : this.#createBatch(dueAt, toleranceMs)).targets.append(timer)
  }

  #createBatch(dueAt: number, toleranceMs: number): Batch {
    const close = () => {
      timer.cancel()
      if (this.#latest.get(toleranceMs) === batch) this.#latest.delete(toleranceMs)
    }
    const fire = () => {
      close()
      while (batch.targets.size > 0) batch.targets.shift()?.onTimer()
    }
    const batch: Batch = { dueAt, targets: new LinkedList(close) }
    const timer = inRootContext(() => this.#clock.timer(Math.max(dueAt - this.#clock.now(), 0), fire, this.#options))
    this.#latest.set(toleranceMs, batch)
    return batch
  }
}
