import { AcquireTimeoutError } from '../errors.js'
import type { Refusal } from './acquisition.js'
import { notify } from './events.js'
import type { AcquireRequest } from './options.js'

/** Tells the metrics of each call that has waited for its whole `waitMs` behind other callers. */
export class Timeouts {
  readonly #observers = new Set<(key: string) => void>()

  /** Returns a function that unsubscribes. */
  observe(observer: (key: string) => void): () => void {
    this.#observers.add(observer)
    return () => void this.#observers.delete(observer)
  }

  /** Call it once for each of the user's calls that gets no lease, and not for the steps of such a call. */
  noteRefusal(key: string, { waitMs }: AcquireRequest, refusal: Refusal): void {
    if (this.#observers.size === 0 || waitMs === 0) return
    if (refusal.isBusy || refusal.toError() instanceof AcquireTimeoutError) notify(this.#observers, key)
  }
}
