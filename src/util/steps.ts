import { type Clock, nextLoopIteration, systemEnvironment } from '../runtime/environment.js'
import type { CallOptions } from '../store.js'

/** The clock is read after this many items. */
const STEP = 2_048
const MAX_BUSY_MS = 10
/** For loops that await each item. Items that a store has in memory arrive without a turn of the event loop. */
export const ITEMS_PER_TURN = 256

/** Divides the work on a long list, which can take seconds, so that renewals get a turn in between. */
export class Steps {
  readonly #clock: Clock
  readonly #call: Pick<CallOptions, 'reportProgress'> | undefined
  #resumedAt: number

  /** Each pause counts as progress of `call`. Computing takes no time on a simulated clock, so it causes no pause. */
  constructor(call?: Pick<CallOptions, 'reportProgress'>, clock: Clock = systemEnvironment().clock) {
    this.#call = call
    this.#clock = clock
    this.#resumedAt = clock.now()
  }

  async pauseIfDue(): Promise<void> {
    if (this.#clock.now() - this.#resumedAt < MAX_BUSY_MS) return
    this.#call?.reportProgress?.()
    await nextLoopIteration()
    this.#resumedAt = this.#clock.now()
  }

  async forEach<T>(items: Iterable<T>, visit: (item: T) => unknown): Promise<void> {
    let count = 0
    for (const item of items) {
      visit(item)
      if (++count % STEP === 0) await this.pauseIfDue()
    }
  }

  /** Returns a copy that is sorted by UTF-16 code units. */
  async sort<T>(items: readonly T[], keyOf: (item: T) => string, from = 0, to = items.length): Promise<T[]> {
    if (to - from <= STEP) return items.slice(from, to).sort((a, b) => (keyOf(a) < keyOf(b) ? -1 : 1))
    const middle = (from + to) >>> 1
    const left = await this.sort(items, keyOf, from, middle)
    const right = await this.sort(items, keyOf, middle, to)
    const merged: T[] = []
    for (let l = 0, r = 0; merged.length < to - from;) {
      const isLeft = r === right.length || (l < left.length && keyOf(left[l] as T) <= keyOf(right[r] as T))
      if (merged.push((isLeft ? left[l++] : right[r++]) as T) % STEP === 0) await this.pauseIfDue()
    }
    return merged
  }
}
