import type { Environment, Timer } from '../runtime/environment.js'
import type { ClaimRef, Store, Watch } from '../store.js'
import { backoff } from '../util/backoff.js'
import type { Failure } from './attempt.js'
import { HintLimiter } from './hint-limiter.js'
import { subscribeToHints } from './hints.js'

/** The backoff between attempts while the key is held and the store sends no hints. */
export const pollBounds = ({ tuning }: Pick<Store, 'tuning'>) => ({ baseMs: 20, capMs: tuning?.maxPollMs ?? 250 })
/** While hints are active, polling is only a fallback for lost ones. */
const POLL_WITH_HINTS = { baseMs: 500, capMs: 4000 }
const POLL_UNAVAILABLE = { baseMs: 50, capMs: 1000 }

/** The minimum gap between attempts in a burst of hints. Queued waiters are exempt: each is notified only once. */
const MIN_GAP_MS = 2
/** The average gap between attempts when hints keep arriving but the key is not granted. */
const SUSTAINED_HINT_GAP_MS = 100

/** Decides when a waiter makes its next attempt. Created when the first attempt fails. */
export class RetryScheduler {
  readonly #store: Store
  readonly #environment: Environment
  readonly #wait: { readonly endsAt: number }
  readonly #retry: () => void
  readonly #hintLimiter = new HintLimiter(SUSTAINED_HINT_GAP_MS)
  #watch: Watch | undefined
  #isSubscribed = false
  #isHinted = false
  #polls = 0
  #timer: Timer | undefined
  #retryAt = 0

  constructor(store: Store, environment: Environment, wait: { readonly endsAt: number }, retry: () => void) {
    this.#store = store
    this.#environment = environment
    this.#wait = wait
    this.#retry = retry
  }

  /** Subscribes to hints, then retries at once, in case the key was released before the subscription was active. */
  subscribe(ref: ClaimRef): void {
    const onHint = () => this.#onHint()
    this.#watch ??= subscribeToHints(this.#store, ref, onHint, (watch) => {
      // Subscribing failed. It is retried after the next attempt.
      if (!watch) return this.unsubscribe()
      this.#isSubscribed = true
      if (!watch.sinceAsked) onHint()
    })
  }

  /** Closes the watch. A watch on a queue entry belongs to one owner token and cannot be reused for the next. */
  unsubscribe(): void {
    this.#watch?.close()
    this.#watch = undefined
    this.#isSubscribed = false
  }

  /** Retries after a hint, the store's `retryAfterMs`, the poll interval or the whole wait, whichever comes first. */
  schedule(failure: Failure, attemptedAt: number, isQueued: boolean): void {
    if (!this.#isHinted) return this.#retryAfter(this.#pollMs(failure, attemptedAt))
    this.#retryAfter(Math.max(attemptedAt + (isQueued ? 0 : MIN_GAP_MS) - this.#now(), this.#throttleMs()))
  }

  get isSleeping(): boolean {
    return this.#timer !== undefined
  }

  /** Cancels the scheduled retry, because the caller makes it now. */
  skipSleep(): void {
    this.#timer?.cancel()
    this.#timer = undefined
    this.#isHinted = false
    this.#polls = 0
  }

  stop(): void {
    this.skipSleep()
    this.unsubscribe()
  }

  #onHint(): void {
    if (this.#isHinted) return
    this.#isHinted = true
    if (this.#timer) this.#retryAfter(Math.min(this.#throttleMs(), this.#retryAt - this.#now()))
  }

  #retryAfter(delayMs: number): void {
    this.#timer?.cancel()
    if (delayMs <= 0) return this.#wake()
    const now = this.#now()
    this.#retryAt = now + delayMs
    const ms = Math.max(Math.min(delayMs, this.#wait.endsAt - now), 0)
    this.#timer = this.#environment.clock.timer(ms, () => this.#wake(), { keepAlive: true })
  }

  #wake(): void {
    this.#timer = undefined
    if (this.#isHinted) {
      this.#hintLimiter.record(this.#now())
      this.#isHinted = false
      this.#polls = 0
    }
    // A store must not be called from within its own hint.
    void Promise.resolve().then(this.#retry)
  }

  /** How long to delay following a hint. Without jitter, waiters would wake together and leave the key idle between. */
  #throttleMs(): number {
    const delayMs = this.#hintLimiter.allowedAt - this.#now()
    if (delayMs <= 0) return 0
    return Math.min(delayMs, SUSTAINED_HINT_GAP_MS) * (0.5 + this.#environment.random.next())
  }

  #pollMs(failure: Failure, attemptedAt: number): number {
    const whileHeld = this.#isSubscribed ? POLL_WITH_HINTS : pollBounds(this.#store)
    const bounds = failure.kind === 'unavailable' ? POLL_UNAVAILABLE : whileHeld
    const retryAfterMs = failure.kind === 'unavailable' ? undefined : failure.retryAfterMs
    // A queued waiter is notified, so it polls only as often as is needed to keep its queue entry.
    if (retryAfterMs !== undefined && failure.kind === 'held' && failure.queued)
      return Math.max(attemptedAt + retryAfterMs - this.#now(), 1)
    const poll = backoff(this.#polls++, this.#environment.random.next(), bounds)
    return retryAfterMs === undefined ? poll : Math.min(poll, Math.max(retryAfterMs, 0) + 1)
  }

  #now(): number {
    return this.#environment.clock.now()
  }
}
