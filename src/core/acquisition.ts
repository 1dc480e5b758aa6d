import { StoreUnsafeError } from '../errors.js'
import type { AcquireOutcome, Cancellation, Key, Store, Watch } from '../store.js'
import { backoff } from '../util/backoff.js'
import { LazyAbortController } from '../util/cancellation.js'
import { isPermanent } from '../util/permanent-error.js'
import { type AttemptResult, attemptAcquire, type Grant, Owner } from './attempt.js'
import { deadlineOf } from './deadline.js'
import { emit, type LeaseEvent } from './events.js'
import { HintLimiter } from './hint-limiter.js'
import { describeRestartGrace, describeUnreachable, heldError, notReadyError, unavailableError } from './messages.js'
import type { ResolvedAcquireOptions } from './options.js'
import { CallTimeoutError, subscribeToHints } from './store-call.js'

/** The backoff between attempts while the key is held and the store sends no hints. */
const POLL = { baseMs: 20, capMs: 250 }
/** While hints are active, polling is only a fallback for lost ones. */
const POLL_WITH_HINTS = { baseMs: 500, capMs: 4000 }
const POLL_UNAVAILABLE = { baseMs: 50, capMs: 1000 }

/** The minimum gap between attempts in a burst of hints. Queued waiters are exempt: each is notified only once. */
const MIN_GAP_MS = 2
/** The average gap between attempts when hints keep arriving but the key is not granted. */
const SUSTAINED_HINT_GAP_MS = 100

/** How long timeouts are retried if the store has never responded, regardless of `callTimeoutMs`. */
const FIRST_RESPONSE_MS = 3_000

/** What an acquisition needs from its `Leases`. */
export interface Acquirer {
  /** Marks the owner token as retired and releases it in the background. */
  retire(owner: Owner, options: ResolvedAcquireOptions): void
  /** Returns whether this `Leases` instance holds the key. */
  holds(name: string): boolean
  /** Whether the store has ever responded. If so, waiters keep retrying during an outage. */
  storeHasResponded: boolean
}

/** The reason why an attempt did not yield a lease. */
type Failure = { kind: 'held' | 'not-ready'; outcome: AcquireOutcome } | { kind: 'unavailable'; error: unknown }

/** The wait loop of one `acquire()` call: makes attempts until the lease is granted or the wait ends. */
export class Acquisition {
  readonly #store: Store
  readonly #options: ResolvedAcquireOptions
  readonly #key: Key
  readonly #startedAt: number
  readonly #endsAt: number
  readonly #cancelled = new LazyAbortController()
  readonly #acquirer: Acquirer
  #owner: Owner
  /** Whether the current owner token is in the store's wait queue. */
  #queued = false
  #attempts = 0
  #attemptedAt = Number.NEGATIVE_INFINITY
  #holder: string | undefined
  #hinted = false
  readonly #hintLimiter = new HintLimiter(SUSTAINED_HINT_GAP_MS)
  #wake: (() => void) | undefined
  #watch: Watch | undefined
  #subscribed = false
  #polls = 0

  constructor(store: Store, options: ResolvedAcquireOptions, key: Key, acquirer: Acquirer) {
    this.#store = store
    this.#options = options
    this.#key = key
    this.#acquirer = acquirer
    this.#startedAt = this.#now()
    this.#endsAt = this.#startedAt + options.waitMs
    this.#owner = this.#createOwner()
  }

  /** Makes `run()` reject with `reason`. */
  cancel(reason: unknown): void {
    this.#cancelled.abort(reason)
  }

  get cancelled(): Cancellation {
    return this.#cancelled
  }

  /** Resolves with the grant. Rejects with the cancellation reason or an error that describes the last attempt. */
  async run(): Promise<{ readonly owner: Owner; readonly grant: Grant }> {
    let isGranted = false
    try {
      for (;;) {
        const result = await this.#attempt()
        if (!this.#cancelled.aborted) this.#emitAttempt(result)
        const status = this.#handleResult(result)
        if ('grant' in status) {
          isGranted = true
          return { owner: this.#owner, grant: status.grant }
        }
        if (this.#cancelled.aborted) throw this.#cancelled.reason
        if (status.kind === 'unavailable' && !this.#isRetryable(status.error)) throw this.#errorFor(status)
        if (this.#now() >= this.#endsAt) throw this.#errorFor(status)
        if (status.kind === 'unavailable') this.#warnAboutRetry(status.error)
        await this.#pause(status)
        if (this.#cancelled.aborted) throw this.#cancelled.reason
      }
    } finally {
      this.#watch?.close()
      if (!isGranted && !this.#owner.retired && (this.#queued || this.#owner.needsRelease)) this.#retire(this.#owner)
    }
  }

  /**
   * Decides whether to retry after an error. If the store has never responded, its address is probably wrong, so the
   * wait fails early, unless `waitForStore` is set. Timeouts are tolerated briefly, because a starting process may
   * itself be too busy to connect.
   */
  #isRetryable(error: unknown): boolean {
    if (error instanceof StoreUnsafeError) return this.#acquirer.storeHasResponded && !isPermanent(error)
    return (
      this.#acquirer.storeHasResponded ||
      this.#options.waitForStore ||
      (error instanceof CallTimeoutError && this.#now() < this.#startedAt + FIRST_RESPONSE_MS)
    )
  }

  /** The condition may pass, as in a failover. If it does not, an unlimited wait would otherwise hide it. */
  #warnAboutRetry(error: unknown): void {
    const { warn, waitForStore } = this.#options
    if (error instanceof StoreUnsafeError)
      warn('HOLDFAST_STORE_UNSAFE', `Waiting for the store to become safe to use again: ${error.message}`)
    else if (waitForStore && !this.#acquirer.storeHasResponded)
      warn('HOLDFAST_STORE_UNREACHABLE', describeUnreachable(this.#store, error))
  }

  #attempt(): Promise<AttemptResult> {
    const { clock } = this.#options.environment
    const { ttlMs, minHoldMs, fenceFloor, label, life, callTimeoutMs } = this.#options
    const lockDelayMs = this.#options.lockDelayMs + this.#options.extraTtlMs
    if (this.#owner.retired) {
      this.#owner = this.#createOwner()
      if (this.#queued) this.#unsubscribe()
      this.#queued = false
    }
    const owner = this.#owner
    const key = this.#key
    const queue = this.#options.waitMs > 0
    const claim = { key, owner: owner.owner, ttlMs, lockDelayMs, minHoldMs, fenceFloor, queue, label, life }
    this.#attemptedAt = this.#attempts === 0 ? this.#startedAt : clock.now()
    this.#attempts++
    const budgetMs = Math.max(this.#endsAt - this.#attemptedAt, 0) + callTimeoutMs
    // Extend the timeout until the store first responds. When many clients start at once, a store that is slower than
    // the timeout would otherwise never complete a request.
    const timeoutFactor = this.#acquirer.storeHasResponded ? 1 : Math.min(this.#attempts, 3)
    return attemptAcquire({
      store: this.#store,
      clock,
      claim,
      owner,
      callTimeoutMs: timeoutFactor * callTimeoutMs,
      budgetMs,
      signal: this.#cancelled,
      onLateGrant: () => this.#retire(owner),
    })
  }

  #retire(owner: Owner): void {
    this.#acquirer.retire(owner, this.#options)
  }

  #handleResult(result: AttemptResult): { grant: Grant } | Failure {
    if (result.kind === 'unavailable') {
      // A quorum that reports an unsafe condition has sent releases for this owner, which could free a later grant.
      const isUnsafe = result.error instanceof StoreUnsafeError
      if (isUnsafe && this.#queued) this.#owner.needsRelease = true
      if (result.needsRelease || isUnsafe) this.#discardOwner()
      return { kind: 'unavailable', error: result.error }
    }
    this.#acquirer.storeHasResponded = true
    const { outcome, sentAt } = result
    if (outcome.kind === 'granted') {
      // Never return a lease that has already expired, or one whose acquisition was cancelled.
      const receivedAt = this.#now()
      if (!this.#cancelled.aborted && receivedAt < deadlineOf(sentAt, outcome.ttlMs, this.#options)) {
        const { ttlMs, fence } = outcome
        const waitedMs = sentAt - this.#startedAt
        return { grant: { sentAt, receivedAt, ttlMs, fence, waitedMs, attempts: this.#attempts } }
      }
      this.#retire(this.#owner)
      return {
        kind: 'unavailable',
        error: new Error(
          'the lease expired before the response arrived; check the latency of the store or increase the TTL',
        ),
      }
    }
    if (outcome.kind === 'not-ready' && outcome.restartGrace)
      this.#options.warn('HOLDFAST_RESTART_GRACE', describeRestartGrace(this.#store, outcome))
    if (outcome.kind === 'held') {
      this.#holder = outcome.holder
      // Queued waiters are notified differently, so replace the watch after joining the queue.
      if (outcome.queued && !this.#queued) this.#unsubscribe()
      this.#queued = outcome.queued
      // The store may have sent a release for this token, so it must not be used again (invariant I4).
      if (!outcome.queued) this.#discardOwner()
      this.#subscribe()
    } else if (this.#owner.needsRelease || !this.#queued) {
      // A quorum that is not ready has released this token on the members that granted it.
      this.#discardOwner()
    }
    return { kind: outcome.kind, outcome }
  }

  /** Stops using the current owner token, and releases it if the store may have a record of it (invariant I11). */
  #discardOwner(): void {
    if (this.#owner.needsRelease || this.#cancelled.aborted) this.#retire(this.#owner)
    else this.#owner.retired = true
  }

  /** Subscribes to hints, then retries at once, in case the key was released before the subscription was active. */
  #subscribe(): void {
    if (this.#watch || this.#options.waitMs === 0) return
    const hint = () => {
      this.#hinted = true
      this.#wake?.()
    }
    this.#watch = subscribeToHints(this.#store, this.#owner, hint, (watch) => {
      // Subscribing failed. It is retried after the next attempt.
      if (!watch) return this.#unsubscribe()
      this.#subscribed = true
      if (!watch.sinceAsked) hint()
    })
  }

  /** Closes the watch. A watch on a queue entry belongs to one owner token and cannot be reused for the next. */
  #unsubscribe(): void {
    this.#watch?.close()
    this.#watch = undefined
    this.#subscribed = false
  }

  /** Waits for a hint, the store's `retryAfterMs`, the poll interval or the end of the wait, whichever comes first. */
  #pause(failure: Failure): Promise<void> {
    const { clock } = this.#options.environment
    const gapMs = this.#queued ? 0 : MIN_GAP_MS
    const ms = this.#hinted
      ? Math.max(this.#attemptedAt + gapMs - this.#now(), this.#throttleMs())
      : this.#pollMs(failure)
    if (ms <= 0 && this.#hinted) return Promise.resolve(this.#consumeHint())
    return new Promise((resolve) => {
      const wake = () => {
        timer.cancel()
        this.#wake = undefined
        this.#cancelled.removeEventListener('abort', wake)
        if (this.#hinted) this.#consumeHint()
        resolve()
      }
      const wakeAfter = (delayMs: number) =>
        clock.timer(Math.max(Math.min(delayMs, this.#endsAt - this.#now()), 0), wake, { keepAlive: true })
      const wakeAt = this.#now() + ms
      let timer = wakeAfter(ms)
      const onHint = () => {
        this.#wake = undefined
        const delayMs = Math.min(this.#throttleMs(), wakeAt - this.#now())
        if (delayMs <= 0) return wake()
        timer.cancel()
        timer = wakeAfter(delayMs)
      }
      if (!this.#hinted) this.#wake = onHint
      this.#cancelled.addEventListener('abort', wake)
    })
  }

  /** How long to delay following a hint. Without jitter, waiters would wake together and leave the key idle between. */
  #throttleMs(): number {
    const delayMs = this.#hintLimiter.allowedAt - this.#now()
    if (delayMs <= 0) return 0
    return Math.min(delayMs, SUSTAINED_HINT_GAP_MS) * (0.5 + this.#options.environment.random.next())
  }

  #consumeHint(): void {
    this.#hintLimiter.record(this.#now())
    this.#hinted = false
    this.#polls = 0
  }

  #pollMs(failure: Failure): number {
    const bounds = failure.kind === 'unavailable' ? POLL_UNAVAILABLE : this.#subscribed ? POLL_WITH_HINTS : POLL
    const retryAfterMs =
      'outcome' in failure && 'retryAfterMs' in failure.outcome ? failure.outcome.retryAfterMs : undefined
    // A queued waiter is notified, so it polls only as often as is needed to keep its queue entry.
    if (retryAfterMs !== undefined && failure.kind === 'held' && this.#queued)
      return Math.max(this.#attemptedAt + retryAfterMs - this.#now(), 1)
    const poll = backoff(this.#polls++, this.#options.environment.random.next(), bounds)
    return retryAfterMs === undefined ? poll : Math.min(poll, Math.max(retryAfterMs, 0) + 1)
  }

  #errorFor(failure: Failure): Error {
    if (failure.kind === 'unavailable') {
      if (failure.error instanceof StoreUnsafeError) return failure.error
      return unavailableError(this.#store, `acquire ${JSON.stringify(this.#key.name)}`, failure.error)
    }
    const { outcome } = failure
    const { name } = this.#key
    if (outcome.kind === 'not-ready') return notReadyError(this.#store, name, outcome)
    const waitedMs = Math.round(this.#now() - this.#startedAt)
    const details = { key: name, holder: this.#holder, waitedMs, attempts: this.#attempts }
    return heldError(details, this.#acquirer.holds(name))
  }

  #emitAttempt(result: AttemptResult): void {
    emit(this.#options.observers, 'attempt', (): Extract<LeaseEvent, { type: 'attempt' }> => {
      const common = {
        namespace: this.#key.namespace,
        key: this.#key.name,
        store: this.#store.name,
        durationMs: this.#now() - this.#attemptedAt,
        attempt: this.#attempts,
      }
      if (result.kind === 'unavailable')
        return { type: 'attempt', ...common, outcome: 'unavailable', error: result.error }
      if (result.outcome.kind === 'not-ready') {
        const { why, retryAfterMs } = result.outcome
        return { type: 'attempt', ...common, why, retryAfterMs, outcome: 'not-ready' }
      }
      const { kind, ...details } = result.outcome
      return { type: 'attempt', ...common, ...details, outcome: kind }
    })
  }

  #createOwner(): Owner {
    return new Owner(this.#key, this.#options.environment.random.id())
  }

  #now(): number {
    return this.#options.environment.clock.now()
  }
}
