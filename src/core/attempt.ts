import type { Clock, Timer } from '../runtime/environment.js'
import type { AcquireOutcome, Cancellation, Claim, ClaimRef, Key, Store } from '../store.js'
import { CallContext } from '../util/cancellation.js'
import { CALL_TIMER, CallTimeoutError, callStore, effectOf, invalidResponseError, isValidGrant } from './store-call.js'

/**
 * An owner token and its state. A token is never used again once a release has been sent for it (invariant I4), because
 * a delayed release could otherwise free a later grant.
 */
export class Owner implements ClaimRef {
  readonly key: Key
  readonly owner: string
  /** The token must not be used for further requests. A grant that still arrives for it is released. */
  retired = false
  /** The store may have a lease or queue entry for this token, so it must be released when it is discarded. */
  needsRelease = false
  constructor(key: Key, owner: string) {
    this.key = key
    this.owner = owner
  }
}

/** A successful acquire request whose response arrived before the lease's deadline. */
export interface Grant {
  readonly sentAt: number
  /** When the response arrived, which is the latest time at which the store can have started the TTL. */
  readonly receivedAt: number
  readonly ttlMs: number
  readonly fence: bigint
  readonly waitedMs: number
  readonly attempts: number
}

export type AttemptResult =
  | { readonly kind: 'response'; readonly sentAt: number; readonly outcome: AcquireOutcome }
  /** The attempt failed. With `needsRelease`, the store may have executed it, so the token must be released. */
  | { readonly kind: 'unavailable'; readonly error: unknown; readonly needsRelease: boolean }

export interface AttemptOptions {
  readonly store: Store
  readonly clock: Clock
  readonly claim: Claim
  readonly owner: Owner
  readonly callTimeoutMs: number
  /** The time limit for the whole attempt, including its retry. */
  readonly budgetMs: number
  readonly signal: Cancellation
  /** Called if a grant or queue entry arrives after the owner token was retired. Must release it. */
  readonly onLateGrant: () => void
}

/**
 * Sends an acquire request and, if its outcome is unknown, retries once with the same owner token. A late grant for the
 * first request is still accepted, with its TTL counted from when that request was sent (invariant I1).
 */
export function attemptAcquire(options: AttemptOptions): Promise<AttemptResult> {
  return new Promise((resolve) => new AcquireAttempt(options, resolve).start())
}

class AcquireAttempt {
  readonly #options: AttemptOptions
  readonly #resolve: (result: AttemptResult) => void
  readonly #call = new CallContext()
  readonly #cancel = () => {
    this.#fail(this.#options.signal.reason, true)
    this.#call.abort()
  }
  #deadline = 0
  #done = false
  /** The number of requests sent. Only the latest decides the result, unless an earlier one returns a grant. */
  #sent = 0
  #pending = 0
  #timer: Timer | undefined
  #abortTimer: Timer | undefined

  constructor(options: AttemptOptions, resolve: (result: AttemptResult) => void) {
    this.#options = options
    this.#resolve = resolve
  }

  start(): void {
    const { budgetMs, signal } = this.#options
    if (signal.aborted) return this.#cancel()
    signal.addEventListener('abort', this.#cancel)
    const now = this.#options.clock.now()
    this.#deadline = now + budgetMs
    this.#send(now)
  }

  #send(sentAt: number): void {
    const request = ++this.#sent
    const timeoutMs = Math.min(this.#options.callTimeoutMs, Math.max(this.#deadline - sentAt, 0))
    this.#pending++
    callStore(() => this.#options.store.acquire(this.#options.claim, this.#call)).then(
      (outcome) => this.#onResponse(request, sentAt, outcome),
      (error) => {
        this.#onSettled()
        if (this.#isCurrent(request)) this.#onFailure(error)
      },
    )
    // The timer is set after sending, so that its cost overlaps with the round trip.
    const onTimeout = () => this.#onFailure(new CallTimeoutError(timeoutMs))
    this.#timer = this.#options.clock.timer(timeoutMs, onTimeout, CALL_TIMER)
  }

  #onResponse(request: number, sentAt: number, outcome: AcquireOutcome): void {
    this.#onSettled()
    const isCurrent = this.#isCurrent(request)
    if (!isAcquireOutcome(outcome))
      return isCurrent ? this.#onFailure(invalidResponseError('acquire', outcome)) : undefined
    const isGranted = outcome.kind === 'granted'
    if (isCurrent || (!this.#done && isGranted)) return this.#finish({ kind: 'response', sentAt, outcome })
    if (!isGranted && !(outcome.kind === 'held' && outcome.queued)) return
    // This late response reports a lease or queue entry, which must be released when the token is retired.
    this.#options.owner.needsRelease = true
    if (this.#options.owner.retired) this.#options.onLateGrant()
  }

  #onFailure(error: unknown): void {
    this.#timer?.cancel()
    const isRetry = this.#sent > 1
    const effect = effectOf(error)
    if (effect === 'none') return this.#fail(error, isRetry)
    this.#options.owner.needsRelease = true
    // The store's own release may have been lost like the request, so the caller must release the token again.
    if (effect === 'released') return this.#fail(error, true)
    const now = this.#options.clock.now()
    if (!isRetry && now < this.#deadline) return this.#send(now)
    this.#fail(error, true)
  }

  #fail(error: unknown, needsRelease: boolean): void {
    this.#finish({ kind: 'unavailable', error, needsRelease })
  }

  #finish(result: AttemptResult): void {
    this.#done = true
    this.#timer?.cancel()
    this.#options.signal.removeEventListener('abort', this.#cancel)
    // A pending request may still return a grant that needs releasing. Wait for as long as that lease would last.
    if (this.#pending > 0) {
      const { ttlMs, lockDelayMs, minHoldMs } = this.#options.claim
      this.#abortTimer = this.#options.clock.timer(ttlMs + lockDelayMs + minHoldMs, () => this.#call.abort())
    }
    this.#resolve(result)
  }

  #onSettled(): void {
    this.#pending--
    if (this.#pending === 0) this.#abortTimer?.cancel()
  }

  #isCurrent(request: number): boolean {
    return !this.#done && request === this.#sent
  }
}

const isAcquireOutcome = (outcome: AcquireOutcome): boolean =>
  outcome?.kind === 'held' || outcome?.kind === 'not-ready' || (outcome?.kind === 'granted' && isValidGrant(outcome))
