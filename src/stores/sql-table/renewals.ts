import type { Clock, Timer } from '../../runtime/environment.js'
import type { Cancellation, HeldRef, RenewOutcome } from '../../store.js'
import { cancelledError } from '../../util/cancellation.js'
import { formatMs } from '../../util/message-style.js'
import type { Warn } from '../../util/warnings.js'
import { keyId } from '../shared/key-id.js'
import { closedError } from '../shared/outcomes.js'
import { MAX_BATCH, type TableDialect } from './dialect.js'
import { resultWithin } from './within.js'

/** The minimum time between batches, in which renewals accumulate. */
const GAP_MS = 5
/** A batch that takes longer no longer delays the next one, which may get a healthy connection. */
const STALL_MS = 50
const SLOW = { ttlShare: 1 / 6, maxMs: 2_000 }

interface Request {
  readonly held: HeldRef
  readonly signal: Cancellation
  resolve(outcome: RenewOutcome): void
  reject(error: unknown): void
}

/** Combines renewals into few statements, and warns if they wait for a connection. */
export class RenewalBatcher {
  readonly #dialect: TableDialect
  readonly #clock: Clock
  readonly #warn: Warn
  #queue: Request[] = []
  #isBusy = false
  #timer: Timer | undefined
  #sentAt = Number.NEGATIVE_INFINITY

  constructor(dialect: TableDialect, clock: Clock, warn: Warn) {
    this.#dialect = dialect
    this.#clock = clock
    this.#warn = warn
  }

  renew(held: HeldRef, signal: Cancellation): Promise<RenewOutcome> {
    return new Promise((resolve, reject) => {
      this.#queue.push({ held, signal, resolve, reject })
      this.#schedule()
    })
  }

  close(): void {
    this.#timer?.cancel()
    for (const { reject } of this.#queue.splice(0)) reject(closedError(this.#dialect.location))
  }

  #schedule(): void {
    const [first] = this.#queue
    if (this.#isBusy || !first) return
    this.#isBusy = true
    // A quorum raises the floor as part of an acquisition, so a caller is waiting.
    const delayMs = first.held.fenceFloor > 0n ? 0 : this.#sentAt + GAP_MS - this.#clock.now()
    if (delayMs > 0) this.#timer = this.#clock.timer(delayMs, this.#flush, { keepAlive: true })
    else queueMicrotask(this.#flush)
  }

  readonly #flush = async (): Promise<void> => {
    const batch = new Map<string, Request>()
    for (const request of this.#queue.splice(0)) {
      const id = keyId(request.held.key)
      if (request.signal.aborted) request.reject(cancelledError(request.signal))
      else if (batch.size === MAX_BATCH || batch.has(id)) this.#queue.push(request)
      else batch.set(id, request)
    }
    this.#sentAt = this.#clock.now()
    if (batch.size > 0) await resultWithin(this.#clock, STALL_MS, this.#send([...batch.values()]))
    this.#isBusy = false
    this.#schedule()
  }

  async #send(batch: readonly Request[]): Promise<void> {
    const slowMs = Math.min(SLOW.maxMs, ...batch.map(({ held }) => held.ttlMs * SLOW.ttlShare))
    const timer = this.#clock.timer(slowMs, () => this.#warnIfExhausted(slowMs), { afterIo: true })
    try {
      const outcomes = await this.#dialect.renew(batch.map(({ held }) => held))
      for (const [i, outcome] of outcomes.entries()) batch[i]?.resolve(outcome)
    } catch (error) {
      for (const { reject } of batch) reject(error)
    } finally {
      timer.cancel()
    }
  }

  #warnIfExhausted(waitedMs: number): void {
    const isExhausted = this.#dialect.isPoolExhausted()
    if (isExhausted === false) return
    this.#warn(
      'HOLDFAST_POOL_EXHAUSTED',
      `${this.#dialect.location}: a renewal has waited ${formatMs(waitedMs)} because the connection pool is ` +
        `exhausted${isExhausted ? '' : ' or the server is slow'}. A lease that is not renewed in time is lost. ` +
        'Enlarge the pool, or give the store a small pool of its own.',
    )
  }
}
