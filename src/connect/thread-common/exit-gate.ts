/**
 * At exit, Node.js terminates each worker wherever it is. A native addon that is interrupted in this way can abort the
 * process. The application therefore lets a worker that uses one finish its current task first.
 */
import { blockIfEqual, blockWhileEqual } from '../../runtime/bare-thread.js'

const [IS_EXITING, IS_BUSY] = [0, 1]
/** A worker normally stops within one tick. */
const MAX_WAIT_MS = 2_000

export class ExitGate {
  readonly memory: SharedArrayBuffer
  readonly #cells: Int32Array

  constructor(memory = new SharedArrayBuffer(2 * Int32Array.BYTES_PER_ELEMENT)) {
    this.memory = memory
    this.#cells = new Int32Array(memory)
  }

  /** The application calls this as it exits, and waits if the worker is busy. `wake` makes the worker `enter()`. */
  close(wake?: () => void): void {
    Atomics.store(this.#cells, IS_EXITING, 1)
    wake?.()
    blockIfEqual(this.#cells, IS_BUSY, 1, MAX_WAIT_MS)
  }

  /** The worker calls this before it uses a store, and regularly until `leave()`. Never returns after `close()`. */
  enter(): void {
    Atomics.store(this.#cells, IS_BUSY, 1)
    if (Atomics.load(this.#cells, IS_EXITING) === 0) return
    this.leave()
    blockWhileEqual(this.#cells, IS_EXITING, 1)
  }

  leave(): void {
    Atomics.store(this.#cells, IS_BUSY, 0)
    Atomics.notify(this.#cells, IS_BUSY)
  }
}
