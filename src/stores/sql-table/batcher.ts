import type { Clock } from '../../runtime/environment.js'
import { resultWithin } from '../shared/within.js'

/** A batch that takes longer no longer delays the next one, which may get a healthy connection. */
const STALL_MS = 50

export interface BatchPolicy<Request, Result> {
  /** Returns one result per request, in order. */
  send(batch: readonly Request[]): Promise<readonly Result[]>
  /** Requests with the same ID go into separate batches. */
  idOf?(request: NoInfer<Request>): string
  readonly maxSize: number
  /** The number of batches in flight, not counting stalled ones. Default 2. */
  readonly concurrency?: number
  /** The minimum time since the previous batch, in which requests accumulate. */
  gapMs?(first: Request): number
}

interface Queued<Request, Result> {
  readonly request: Request
  readonly id: string | undefined
  readonly assertWanted: (() => void) | undefined
  resolve(result: Result): void
  reject(error: unknown): void
}

/** Combines requests into few statements, so that a burst leaves connections for renewals and the application. */
export class PoolBatcher<Request, Result> {
  readonly #clock: Clock
  readonly #policy: BatchPolicy<Request, Result>
  readonly #queue = new Set<Queued<Request, Result>>()
  #inFlight = 0
  #isScheduled = false
  #sentAt = Number.NEGATIVE_INFINITY

  constructor(clock: Clock, policy: BatchPolicy<Request, Result>) {
    this.#clock = clock
    this.#policy = policy
  }

  /** `assertWanted` runs just before sending, and drops the request by throwing. */
  submit(request: Request, assertWanted?: () => void): Promise<Result> {
    return new Promise((resolve, reject) => {
      this.#queue.add({ request, id: this.#policy.idOf?.(request), assertWanted, resolve, reject })
      this.#schedule()
    })
  }

  #schedule(): void {
    const { concurrency = 2, gapMs } = this.#policy
    if (this.#isScheduled || this.#inFlight >= concurrency) return
    const [first] = this.#queue
    if (!first) return
    this.#isScheduled = true
    const delayMs = this.#sentAt + (gapMs?.(first.request) ?? 0) - this.#clock.now()
    if (delayMs > 0) this.#clock.timer(delayMs, this.#flush, { keepAlive: true })
    else queueMicrotask(this.#flush)
  }

  readonly #flush = async (): Promise<void> => {
    this.#isScheduled = false
    const batch = this.#takeBatch()
    if (batch.length === 0) return
    this.#sentAt = this.#clock.now()
    this.#inFlight++
    this.#schedule()
    await resultWithin(this.#clock, STALL_MS, this.#send(batch))
    this.#inFlight--
    this.#schedule()
  }

  #takeBatch(): Queued<Request, Result>[] {
    const batch = new Map<unknown, Queued<Request, Result>>()
    for (const item of this.#queue) {
      if (batch.size === this.#policy.maxSize) break
      if (batch.has(item.id)) continue
      this.#queue.delete(item)
      try {
        item.assertWanted?.()
        batch.set(item.id ?? item, item)
      } catch (error) {
        item.reject(error)
      }
    }
    return [...batch.values()]
  }

  async #send(batch: readonly Queued<Request, Result>[]): Promise<void> {
    try {
      const results = await this.#policy.send(batch.map(({ request }) => request))
      for (const [i, result] of results.entries()) batch[i]?.resolve(result)
    } catch (error) {
      for (const { reject } of batch) reject(error)
    }
  }
}
