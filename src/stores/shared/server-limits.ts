import { StoreError } from '../../errors.js'
import type { Clock } from '../../runtime/environment.js'
import type { AcquireOutcome } from '../../store.js'
import { markPermanent } from '../../util/permanent-error.js'

/** A limit that is reached only briefly, as during a rolling deployment, does not end any wait. */
const PERSISTS_MS = 5_000

/** Ends waits when a server limit has prevented every grant for some time. An unlimited wait would hide the cause. */
export class ServerLimits {
  readonly #clock: Clock
  readonly #isLimit: (error: unknown) => boolean
  #reached: { readonly firstAt: number; readonly lastAt: number } | undefined

  constructor(clock: Clock, isLimit: (error: unknown) => boolean) {
    this.#clock = clock
    this.#isLimit = isLimit
  }

  observe(attempt: Promise<AcquireOutcome>): Promise<AcquireOutcome> {
    return attempt.then(this.#onOutcome, this.#onError)
  }

  readonly #onOutcome = (outcome: AcquireOutcome): AcquireOutcome => {
    if (outcome.kind === 'granted') this.#reached = undefined
    return outcome
  }

  readonly #onError = (error: unknown): never => {
    if (!(error instanceof StoreError) || !this.#isLimit(error)) throw error
    const now = this.#clock.now()
    const firstAt = this.#reached && now - this.#reached.lastAt < PERSISTS_MS ? this.#reached.firstAt : now
    this.#reached = { firstAt, lastAt: now }
    throw now - firstAt < PERSISTS_MS ? error : markPermanent(error)
  }
}

/**
 * The pauses between attempts when the server refuses a pool's new connection. One of its open connections may become
 * free. The total is short, so that the caller receives the server's error rather than a timeout.
 */
export const CONNECTION_RETRY_MS = [5, 10, 20, 40, 80, 160]
