/** One attempt to acquire a lease, and its owner token. Tested in `test/unit/core/attempt.test.ts`. */

import type { Timer } from '../runtime/environment.js'
import { afterMicrotasks } from '../runtime/time-source.js'
import type { AcquireOutcome, Claim, ClaimRef, Key } from '../store.js'
import { CallContext } from '../util/cancellation.js'
import type { Call, Dispatcher, Lane, StoreRequest } from './dispatcher.js'
import { effectOf, invalidResponseError, isValidGrant } from './store-errors.js'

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
  /** The token of the accepted grant. A property named `fence` would make stores take a waiter for a holder. */
  grantedFence: bigint | undefined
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

/** The reason why an attempt did not yield a lease. */
export type Failure =
  Exclude<AcquireOutcome, { kind: 'granted' }> | { readonly kind: 'unavailable'; readonly error: unknown }

export interface AttemptListener {
  /** Returns `undefined` for a call that does not wait. */
  remainingWaitMs(now: number): number | undefined
  /** Called when the first request is sent. Returns the time limit for the whole attempt, including its retry. */
  onAttemptSent(sentAt: number): number
  onAttemptEnded(result: AttemptResult): void
  /** Called if a grant or queue entry arrives after the owner token was retired. Must release it. */
  onLateGrant(owner: Owner): void
  /** Called if the store reports a release of the token in a request that no longer decides the result. */
  onLateRelease(error: unknown): void
  /** Called if the request cannot be sent because renewals use all of the store's capacity. */
  onOverload(): void
}

/**
 * Sends an acquire request and, if its outcome is unknown, retries once with the same owner token. A late grant for the
 * first request is still accepted, with its TTL counted from when that request was sent (invariant I1).
 */
export class Attempt implements StoreRequest<AcquireOutcome> {
  readonly keepAlive = true
  /** If both responses arrive together, the releasing caller continues first: the successor's work could block it. */
  followsRelease = false
  readonly #dispatcher: Dispatcher
  readonly #claim: Claim
  readonly #owner: Owner
  readonly #listener: AttemptListener
  #context: CallContext | undefined
  /** The latest call. It decides the result, unless an earlier one returns a grant. */
  #call: Call | undefined
  #budgetMs = Number.NaN
  #isRetry = false
  /** The first request's timeout. It is reported for the retry too, which may have had only what was left. */
  #timeoutError: unknown
  #isDone = false
  #pending = 0
  #abortTimer: Timer | undefined

  constructor(dispatcher: Dispatcher, claim: Claim, owner: Owner, listener: AttemptListener) {
    this.#dispatcher = dispatcher
    this.#claim = claim
    this.#owner = owner
    this.#listener = listener
  }

  get wasSent(): boolean {
    return this.#context !== undefined
  }

  get hasProgress(): boolean {
    return this.#context?.hasProgress ?? false
  }

  submit(lane: Lane, timeoutMs: number, now: number): void {
    this.#call = this.#dispatcher.submit(lane, this, timeoutMs, now)
  }

  /** Ends the attempt without calling the listener. */
  cancel(): void {
    if (this.wasSent) this.#owner.needsRelease = true
    this.#end()
    this.#context?.abort()
  }

  /** Ends the attempt as failed, whatever its requests return. */
  fail(error: unknown): void {
    this.#owner.needsRelease = true
    this.#finish({ kind: 'unavailable', error, needsRelease: true })
  }

  send(call: Call): Promise<AcquireOutcome> {
    if (!this.#context) {
      this.#context = new CallContext(0, call.timeoutMs, this.#listener.remainingWaitMs(call.sentAt))
      this.#budgetMs = this.#listener.onAttemptSent(call.sentAt)
    }
    this.#call = call
    call.timeoutMs = Math.min(call.timeoutMs, this.#budgetMs)
    this.#pending++
    const response = this.#dispatcher.store.acquire(this.#claim, this.#context)
    return this.followsRelease ? Promise.resolve(response).then(afterMicrotasks) : response
  }

  onResponse(outcome: AcquireOutcome, call: Call): void {
    if (!isAcquireOutcome(outcome)) return this.onError(invalidResponseError('acquire', outcome), call)
    this.#onSettled()
    const isGranted = outcome.kind === 'granted'
    if (!this.#isDone && (isGranted || call === this.#call)) {
      if (isGranted && outcome.fence > 0n) this.#owner.grantedFence = outcome.fence
      return this.#finish({ kind: 'response', sentAt: call.sentAt, outcome })
    }
    // Both requests got the same grant. A second release could overtake the lease's own, which would report a loss.
    if (isGranted && outcome.fence === this.#owner.grantedFence) return
    if (!isGranted && !(outcome.kind === 'held' && outcome.queued)) return
    // This late response reports a lease or queue entry, which must be released when the token is retired.
    this.#owner.needsRelease = true
    if (this.#owner.retired) this.#listener.onLateGrant(this.#owner)
  }

  onError(error: unknown, call: Call): void {
    if (call.state === 'settled') this.#onSettled()
    const effect = call.state === 'dropped' ? 'none' : effectOf(error)
    if (this.#isDone || call !== this.#call) {
      // That release can remove what any other request with this token was granted (invariant I4).
      if (effect === 'released' && !this.#owner.retired) this.#listener.onLateRelease(error)
      return
    }
    if (effect === 'none') return this.#finish({ kind: 'unavailable', error, needsRelease: this.#isRetry })
    this.#owner.needsRelease = true
    const now = this.#dispatcher.clock.now()
    // A shared timeout can fire slightly early.
    this.#budgetMs -= Math.max(now - call.sentAt, call.state === 'unanswered' ? call.timeoutMs : 0)
    if (call.state === 'unanswered') this.#timeoutError ??= error
    const cause = call.state === 'unanswered' ? this.#timeoutError : error
    // The store's own release may have been lost like the request, so the caller must release the token again.
    if (effect === 'released' || this.#isRetry || this.#budgetMs <= 0) return this.fail(cause)
    this.#isRetry = true
    this.submit(this.#dispatcher.others, call.timeoutMs, now)
  }

  onOverload(): void {
    this.#listener.onOverload()
  }

  #finish(result: AttemptResult): void {
    this.#end()
    // The token is about to be released, so a request that the store still has in a queue must not be sent.
    if (result.kind === 'unavailable' && this.#pending > 0) this.#context?.abort()
    this.#listener.onAttemptEnded(result)
  }

  #end(): void {
    this.#isDone = true
    if (this.#call) this.#dispatcher.abandon(this.#call)
    if (this.#pending > 0) this.#abortLater()
  }

  /** A pending request may still return a grant that needs releasing. Waits for as long as that lease would last. */
  #abortLater(): void {
    const { ttlMs, lockDelayMs, minHoldMs } = this.#claim
    this.#abortTimer = this.#dispatcher.clock.timer(ttlMs + lockDelayMs + minHoldMs, () => this.#context?.abort())
  }

  #onSettled(): void {
    if (--this.#pending === 0) this.#abortTimer?.cancel()
  }
}

const isAcquireOutcome = (outcome: AcquireOutcome): boolean =>
  outcome?.kind === 'held' || outcome?.kind === 'not-ready' || (outcome?.kind === 'granted' && isValidGrant(outcome))
