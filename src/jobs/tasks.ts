/** Ends the background tasks of one `Leases` together. `docs/internals/jobs.md` lists them. */
import type { Clock, Timer } from '../runtime/environment.js'
import type { Cancellation } from '../store.js'
import { LazyAbortController } from '../util/cancellation.js'
import { within } from '../util/within.js'

export class Tasks {
  readonly #closing = new LazyAbortController()
  /** Aborts when `close()` has released the application's leases. A listener can still begin a last write. */
  readonly signal: Cancellation = this.#closing
  readonly #writes = new Set<Promise<unknown>>()

  /** Makes `close()` wait briefly for a write that never rejects. */
  track(write: Promise<unknown>): void {
    this.#writes.add(write)
    void write.then(() => this.#writes.delete(write))
  }

  async close(clock: Clock, patienceMs: number): Promise<void> {
    this.#closing.abort()
    // The write of a history can begin that of an archive.
    const settle = () => Promise.allSettled([...this.#writes])
    if (this.#writes.size > 0) await within(clock, patienceMs, settle().then(settle))
  }
}

/** A timer that can be moved, and that ends with `signal`. It stays set after it has rung, until it is cleared. */
export class Alarm {
  readonly #clock: Clock
  readonly #signal: Cancellation
  readonly #ring: () => void
  #next: { readonly at: number; readonly timer: Timer } | undefined

  constructor(clock: Clock, signal: Cancellation, ring: () => void) {
    this.#clock = clock
    this.#signal = signal
    this.#ring = ring
    signal.addEventListener('abort', () => this.clear())
  }

  /** Rings after `ms`, unless it is set for an earlier time. */
  within(ms: number): void {
    const at = this.#clock.now() + ms
    if (this.#signal.aborted || (this.#next && this.#next.at <= at)) return
    this.clear()
    this.#next = { at, timer: this.#clock.timer(ms, this.#ring) }
  }

  clear(): void {
    this.#next?.timer.cancel()
    this.#next = undefined
  }
}
