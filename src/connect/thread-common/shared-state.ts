/** The memory that the application shares with a thread of holdfast. Each can use it while the other is blocked. */
import { blockWhileEqual } from '../../runtime/bare-thread.js'
import type { Environment, HostClock } from '../../runtime/environment.js'

const [PULSES, BATCHES, DEAD] = [0, 1, 2]
const CELLS = 3
const [READING, OFFSET] = [0, 1]
const TIMES = 2
const UNKNOWN = -(2n ** 63n)

const toMicroseconds = (ms: number): bigint => BigInt(Math.floor(ms * 1_000) - 1)

/** The interval between the application's pulses, and between the worker's checks of them. */
export const pulseIntervalMs = (maxBlockedMs: number): number => Math.min(Math.max(maxBlockedMs / 10, 10), 250)

export class SharedState {
  readonly memory: SharedArrayBuffer
  /** In microseconds: the application's clock, and a lower bound on how far it is ahead of the host clock. */
  readonly #times: BigInt64Array
  readonly #cells: Int32Array

  constructor(memory = new SharedArrayBuffer(8 * TIMES + 4 * CELLS)) {
    this.memory = memory
    this.#times = new BigInt64Array(memory, 0, TIMES)
    this.#cells = new Int32Array(memory, 8 * TIMES, CELLS)
  }

  /**
   * Lets the worker follow the application's clock. The offset grows with each system suspend, which only the
   * application measures: two estimates would differ. The worker's clock is therefore never ahead (invariant I21).
   */
  publishClock({ clock, host }: Environment): void {
    // The order of the readings and the rounding both make the offset too small.
    const now = clock.now()
    Atomics.store(this.#times, OFFSET, host.isPrivate ? UNKNOWN : toMicroseconds(now - host.now()))
    Atomics.store(this.#times, READING, toMicroseconds(now))
  }

  /**
   * Returns a lower bound on how far the application's clock is ahead of this thread's `host`. Without a clock that
   * both threads can read, it is too low by the age of the last reading, which accompanies every request.
   */
  clockOffsetMs(host: HostClock): number {
    const offset = Atomics.load(this.#times, OFFSET)
    if (offset !== UNKNOWN && !host.isPrivate) return Number(offset) / 1_000
    return this.publishedAt - host.now()
  }

  /** The application's clock when it was last published. */
  get publishedAt(): number {
    return Number(Atomics.load(this.#times, READING)) / 1_000
  }

  /** Returns the application's clock as the worker sees it. It is never ahead, so its deadlines err early. */
  followClock(host: HostClock): () => number {
    let offsetMs = Number.NEGATIVE_INFINITY
    return () => {
      offsetMs = Math.max(offsetMs, this.clockOffsetMs(host))
      return host.now() + offsetMs
    }
  }

  /** Shows that the application's event loop is running. */
  pulse(): void {
    Atomics.add(this.#cells, PULSES, 1)
    Atomics.notify(this.#cells, PULSES)
  }

  get pulses(): number {
    return Atomics.load(this.#cells, PULSES)
  }

  blockUntilPulse(pulses: number): void {
    blockWhileEqual(this.#cells, PULSES, pulses)
  }

  /** Called after each batch of reports is posted, so that the application need not read an empty port. */
  countBatch(): void {
    Atomics.add(this.#cells, BATCHES, 1)
  }

  get batches(): number {
    return Atomics.load(this.#cells, BATCHES)
  }

  markDead(): void {
    Atomics.store(this.#cells, DEAD, 1)
  }

  get isDead(): boolean {
    return Atomics.load(this.#cells, DEAD) === 1
  }
}
