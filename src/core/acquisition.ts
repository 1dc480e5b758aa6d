import { AsyncResource } from 'node:async_hooks'
import { StoreUnsafeError } from '../errors.js'
import type { Timer } from '../runtime/environment.js'
import type { Key, Store } from '../store.js'
import { onAbort } from '../util/cancellation.js'
import type { ListNode } from '../util/linked-list.js'
import { isPermanent } from '../util/permanent-error.js'
import { shortMessage } from '../util/short-form.js'
import { ActiveLease, type LeaseOrigin } from './active-lease.js'
import { Attempt, type AttemptListener, type AttemptResult, type Failure, type Grant, Owner } from './attempt.js'
import { emit, isObserved, type LeaseEvent } from './events.js'
import { FailureStreak } from './failure-streak.js'
import type { LocalKey, LocalWaiter, Successor } from './local-key.js'
import {
  backlogError,
  describeOwnJob,
  describeRestartGrace,
  describeSelfDeadlock,
  describeUncertainRefusal,
  describeUnreachable,
  heldError,
  lateResponseError,
  notReadyError,
  unavailableError,
} from './messages.js'
import { type AcquireRequest, DEFAULTS, type ResolvedAcquireOptions } from './options.js'
import type { Registry } from './registry.js'
import { RetryScheduler } from './retry-scheduler.js'
import { runningJob } from './running-jobs.js'
import { CallTimeoutError } from './store-errors.js'
import type { WaitTrace } from './tracing.js'
import { slowStartAdvice } from './wake-up.js'

/** How long timeouts are retried if the store has never responded, regardless of `callTimeoutMs`. */
const FIRST_RESPONSE_MS = 3_000
/** How many attempts a call that does not wait makes, if the store is unsure of each refusal. */
const MAX_UNCERTAIN_ATTEMPTS = 3

/** An acquisition that ended without a lease. The caller creates the error, so that its stack trace is useful. */
export interface Refusal {
  /** The store reported that another owner has the key. */
  readonly isBusy: boolean
  toError(): unknown
}

/** One `acquire()` call: makes attempts until the lease is granted or the wait ends. */
export class Acquisition implements AttemptListener, LocalWaiter, Successor, LeaseOrigin {
  readonly registry: Registry<ActiveLease>
  readonly options: ResolvedAcquireOptions
  readonly localKey: LocalKey
  readonly keepAlive: boolean
  readonly #context = new AsyncResource('HoldfastLease')
  readonly #request: AcquireRequest
  readonly #key: Key
  readonly #startedAt: number
  readonly #resolve: (result: ActiveLease | Refusal) => void
  readonly #registration: ListNode<unknown>
  readonly #trace: WaitTrace | undefined
  #isDone = false
  #stopListening: (() => void) | undefined
  /** The position among the local waiters that may not compete at the store yet. */
  #localPosition: ListNode<LocalWaiter> | undefined
  /** Present while a release by this instance should start the next attempt. */
  #successorPosition: ListNode<Successor> | undefined
  /** `LocalKey.missedHandovers` when the latest attempt was sent. */
  #missedHandovers = 0
  #owner: Owner | undefined
  /** Whether the current owner token is in the store's wait queue. */
  #queued = false
  #attempt: Attempt | undefined
  #lease: ActiveLease | undefined
  #attempts = 0
  #attemptedAt: number
  #retries: RetryScheduler | undefined
  #failures: FailureStreak | undefined
  /** Enforces `waitMs` while the request is queued in this process, or ends the pause after a refusal. */
  #waitTimer: Timer | undefined
  /** What was known when the request was first queued in this process. */
  #whenQueued: { readonly responses: number; readonly lastFailure: Failure | undefined } | undefined
  /** Runs while the first attempt waits for a holder in this instance. */
  #localHolderTimer: Timer | undefined
  /** The lease that refused this call, if it is that of a job in this process. */
  #refusingJob: ActiveLease | undefined
  #deadlockCheck: { readonly holder: object; readonly timer: Timer } | undefined

  constructor(
    registry: Registry<ActiveLease>,
    key: Key,
    request: AcquireRequest,
    keepAlive: boolean,
    resolve: (result: ActiveLease | Refusal) => void,
  ) {
    this.registry = registry
    this.options = request.options
    this.localKey = registry.reference(key.name)
    this.keepAlive = keepAlive
    this.#request = request
    this.#key = key
    this.#resolve = resolve
    this.#trace = request.untraced ? undefined : registry.tracer?.startWait(key, this.#store.name, request.slot)
    this.#registration = registry.acquisitions.push(this)
    this.#attemptedAt = this.#startedAt = this.#now()
  }

  get context(): AsyncResource {
    return this.#request.contextOf?.() ?? this.#context
  }

  start(): void {
    const { signal, waitMs } = this.#request
    if (signal) this.#stopListening = onAbort(signal, this.#onAbort.bind(this))
    if (waitMs > 0) this.#localPosition = this.localKey.enter(this)
    if (!this.#localPosition) return this.#startAttempt(this.#now())
    this.#limitLocalWait()
    this.#request.onBehind?.()
  }

  #onAbort(): void {
    this.#checkForOwnJob()
    this.cancel(this.#request.signal?.reason)
  }

  cancel(reason: unknown): void {
    this.#refuse({ isBusy: false, toError: () => reason })
  }

  fail(failure: Failure): void {
    if (failure.kind === 'held') {
      this.#noteHolder(failure.holder)
      this.#checkForOwnJob()
    }
    this.#refuse({ isBusy: failure.kind === 'held', toError: () => this.#errorFor(failure) })
  }

  onAdmitted(): void {
    const { localKey } = this
    const start = () => this.#startAttempt(this.#now())
    const waitMs = this.#store.tuning?.awaitLocalHolderMs
    // The last failure explains the refusal if `waitMs` ends meanwhile.
    if (!waitMs || !localKey.holder?.isHeld || localKey.lastFailure?.kind !== 'held') return start()
    this.#successorPosition = localKey.addSuccessor(this)
    this.#localHolderTimer = this.options.environment.clock.timer(waitMs, start, { keepAlive: true })
  }

  get isIdle(): boolean {
    return this.#retries?.isSleeping ?? this.#localHolderTimer !== undefined
  }

  attemptNow(): void {
    this.#retries?.skipSleep()
    this.#startAttempt(this.#now(), true)
  }

  #startAttempt(now: number, followsRelease = false): void {
    if (this.#isDone) return
    if (this.#localHolderTimer) this.#leaveSuccessors()
    if (!this.#owner || this.#owner.retired) {
      this.#owner = new Owner(this.#key, this.options.environment.random.id())
      if (this.#queued) this.#retries?.unsubscribe()
      this.#queued = false
    }
    const { dispatcher, storeHasResponded } = this.registry
    const { ttlMs, minHoldMs, fenceFloor, life, callTimeoutMs } = this.options
    const { label, waitMs, readAhead } = this.#request
    const { key, owner } = this.#owner
    const lockDelayMs = this.options.lockDelayMs + this.options.extraTtlMs
    const plain = { key, owner, ttlMs, lockDelayMs, minHoldMs, fenceFloor, queue: waitMs > 0, label, life }
    const claim = readAhead ? { ...plain, readAhead } : plain
    this.registry.remoteHeartbeat?.expectGrant(claim, this.options)
    this.#attempts++
    this.#attemptedAt = now
    // Extend the timeout until the store first responds. When many clients start at once, a store that is slower than
    // the timeout would otherwise never complete a request.
    const timeoutMs = (storeHasResponded ? 1 : Math.min(this.#attempts, 3)) * callTimeoutMs
    const attempt = new Attempt(dispatcher, claim, this.#owner, this)
    attempt.followsRelease = followsRelease
    this.#attempt = attempt
    attempt.submit(this.#queued ? dispatcher.others : dispatcher.acquisitions, timeoutMs, now)
    if (!attempt.wasSent) this.#limitLocalWait()
  }

  /** A `waitMs` of 0 sets no limit here: it stands for one attempt, whenever that can be sent. */
  #limitLocalWait(): void {
    if (this.#request.waitMs === 0 || this.#request.waitMs === Number.POSITIVE_INFINITY) return
    const { dispatcher } = this.registry
    this.#whenQueued ??= { responses: dispatcher.responses, lastFailure: this.localKey.lastFailure }
    const before = this.#whenQueued
    this.#waitTimer?.cancel()
    this.#waitTimer = dispatcher.clock.timer(Math.max(this.#endsAt - this.#now(), 0), () => {
      // The connection timeout applies instead.
      if (dispatcher.waking) return void dispatcher.waking.then(() => this.#isQueuedLocally && this.#limitLocalWait())
      if (this.#attempt) this.#attempts--
      const { lastFailure, holder } = this.localKey
      // What another caller was told before this wait does not show that a store which is now silent has a holder.
      const isOldRefusal = lastFailure?.kind === 'held' && lastFailure === before.lastFailure
      const isStale = isOldRefusal && this.#attempt && this.#attempts === 0 && !holder?.isHeld
      if (lastFailure && !isStale) return this.fail(lastFailure)
      const isResponding = dispatcher.responses !== before.responses
      this.#refuse({ isBusy: false, toError: () => backlogError(this.#store, this.#details(undefined), isResponding) })
    })
  }

  get #isQueuedLocally(): boolean {
    return !this.#isDone && (this.#attempts === 0 || this.#attempt?.wasSent === false)
  }

  remainingWaitMs(now: number): number | undefined {
    return this.#request.waitMs > 0 ? Math.max(this.#endsAt - now, 0) : undefined
  }

  onAttemptSent(sentAt: number): number {
    this.#waitTimer?.cancel()
    this.#attemptedAt = sentAt
    this.#missedHandovers = this.localKey.missedHandovers
    const { callTimeoutMs, ttlMs } = this.options
    // The first request also connects, which can take ten round trips. A short default timeout does not allow for that.
    const isFirst = this.#attempts === 1 && !this.registry.storeHasResponded
    const needsRetry = isFirst && callTimeoutMs < FIRST_RESPONSE_MS && callTimeoutMs === DEFAULTS.callTimeoutMs(ttlMs)
    return Math.max(this.#endsAt - sentAt, needsRetry ? callTimeoutMs : 0) + callTimeoutMs
  }

  onAttemptEnded(result: AttemptResult): void {
    const owner = this.#owner as Owner
    const { observers } = this.options
    // An observer may cancel the acquisition, which then releases the token.
    if (isObserved(observers, 'attempt')) emit(observers, this.context, this.#attemptEvent(result))
    if (this.#isDone) return
    this.#attempt = undefined
    const isExtended = this.registry.dispatcher.shardsWakeBy > this.#now()
    const status = this.#handleResult(result, owner)
    // A shard that was waking up has used up the TTL of this grant.
    if (isExtended && result.kind === 'response' && 'error' in status) return this.#startAttempt(this.#now())
    if ('kind' in status) return this.#afterPause(status, owner)
    this.#end()
    this.#trace?.end(this.#attempts)
    this.#lease = new ActiveLease(this, owner, status)
    this.#resolve(this.#lease)
    this.registry.fenceMonitor.onGrant(this.#key.name, status, this.options)
  }

  onLateGrant(owner: Owner): void {
    this.#retire(owner)
  }

  /** The token is the current one, because all earlier ones are retired. */
  onLateRelease(error: unknown): void {
    if (this.#lease) this.#lease.end('missing')
    else if (this.#attempt && !this.#isDone) this.#attempt.fail(error)
    else this.#retire(this.#owner as Owner)
  }

  onOverload(): void {
    this.options.warn(
      'HOLDFAST_RENEWAL_OVERLOAD',
      'New acquisitions are waiting because this process or its store cannot renew the held leases fast enough. ' +
        'Use a longer TTL, or hold fewer leases at once.',
    )
  }

  /** Updates the state of the owner token. */
  #handleResult(result: AttemptResult, owner: Owner): Grant | Failure {
    if (result.kind === 'unavailable') {
      // A quorum that reports an unsafe condition has sent releases for this owner, which could free a later grant.
      const isUnsafe = result.error instanceof StoreUnsafeError
      if (isUnsafe && this.#queued) owner.needsRelease = true
      if (result.needsRelease || isUnsafe) this.#discard(owner)
      return result
    }
    this.registry.storeHasResponded = true
    const { outcome, sentAt } = result
    if (outcome.kind === 'granted') {
      const { ttlMs, fence } = outcome
      const deadline = this.registry.deadlineOf(owner, sentAt, ttlMs, this.options)
      const receivedAt = this.#now()
      if (receivedAt < deadline)
        return { sentAt, receivedAt, ttlMs, fence, waitedMs: sentAt - this.#startedAt, attempts: this.#attempts }
      this.#retire(owner)
      return { kind: 'unavailable', error: lateResponseError() }
    }
    if (outcome.kind === 'held') {
      // Queued waiters are notified differently, so replace the watch after joining the queue.
      if (outcome.queued && !this.#queued) this.#retries?.unsubscribe()
      this.#queued = outcome.queued
      // The store may have sent a release for this token, so it must not be used again (invariant I4).
      if (!outcome.queued) this.#discard(owner)
    } else if (owner.needsRelease || !this.#queued) {
      // A quorum that is not ready has released this token on the members that granted it.
      this.#discard(owner)
    }
    return outcome
  }

  #afterPause(failure: Failure, owner: Owner): void {
    if (failure.kind !== 'held' || !failure.pauseMs) return this.#retryOrFail(failure, owner)
    const resume = () => this.#retryOrFail(failure, owner)
    this.#waitTimer = this.options.environment.clock.timer(failure.pauseMs, resume, { keepAlive: true })
  }

  #retryOrFail(failure: Failure, owner: Owner): void {
    this.localKey.lastFailure = failure
    if (failure.kind === 'not-ready' && failure.restartGrace)
      this.options.warn('HOLDFAST_RESTART_GRACE', describeRestartGrace(this.#store, failure))
    if (failure.kind === 'unavailable' && !this.#isRetryable(failure.error)) {
      this.localKey.failQueued(failure)
      return this.fail(failure)
    }
    const isUncertain = failure.kind === 'held' && failure.uncertain && this.#request.waitMs === 0
    if (isUncertain && this.#attempts < MAX_UNCERTAIN_ATTEMPTS) return this.#startAttempt(this.#now())
    if (isUncertain)
      this.options.warn('HOLDFAST_UNCERTAIN_REFUSAL', describeUncertainRefusal(this.#key.name, this.#attempts))
    if (this.#now() >= this.#endsAt) return this.fail(failure)
    if (failure.kind === 'unavailable') this.#warnAboutRetry(failure.error)
    // A warning listener may have cancelled the acquisition.
    if (this.#isDone) return
    this.#trackFailures(failure)
    const retry = () => this.#startAttempt(this.#now())
    this.#retries ??= new RetryScheduler(this.#store, this.options.environment, this.#endsAt, retry)
    if (failure.kind === 'held') {
      this.#retries.subscribe(owner)
      this.#noteHolder(failure.holder)
      this.#checkForDeadlock()
      if (!failure.uncertain || this.#attempts >= MAX_UNCERTAIN_ATTEMPTS) this.#request.onBehind?.()
    }
    this.#retries.schedule(failure, this.#attemptedAt, this.#queued)
    if (this.#store.tuning?.handsOver) this.#awaitHandover(failure)
  }

  #awaitHandover(failure: Failure): void {
    if (failure.kind !== 'held' || this.#isDone) return this.#leaveSuccessors()
    const { localKey } = this
    this.#successorPosition ??= localKey.addSuccessor(this)
    const isOutdated = localKey.missedHandovers !== this.#missedHandovers && !localKey.holder?.isHeld
    if (isOutdated && localKey.firstSuccessor === this && this.isIdle) this.attemptNow()
  }

  #leaveSuccessors(): void {
    this.#successorPosition?.remove()
    this.#successorPosition = undefined
    this.#localHolderTimer?.cancel()
    this.#localHolderTimer = undefined
  }

  /**
   * Decides whether to retry after an error. If the store has never responded, its address is probably wrong, so the
   * wait fails early, unless `waitForStore` is set. Timeouts are tolerated briefly, because a starting process may
   * itself be too busy to connect, or for as long as an explicit connection timeout.
   */
  #isRetryable(error: unknown): boolean {
    if (isPermanent(error)) return false
    if (error instanceof StoreUnsafeError) return this.registry.storeHasResponded
    const connectMs = this.#store.tuning?.connectTimeout?.ms ?? 0
    // A call that joined a wake-up late ends with it, instead of beginning another.
    const patienceMs = ({ ms }: CallTimeoutError) => Math.max(FIRST_RESPONSE_MS, ms < connectMs ? connectMs : 0)
    return (
      this.registry.storeHasResponded ||
      this.registry.storeWasReached ||
      this.options.waitForStore ||
      (error instanceof CallTimeoutError && this.#now() < this.#startedAt + patienceMs(error))
    )
  }

  /** The condition may pass, as in a failover. If it does not, an unlimited wait would otherwise hide it. */
  #warnAboutRetry(error: unknown): void {
    const { warn, waitForStore } = this.options
    if (error instanceof StoreUnsafeError)
      warn('HOLDFAST_STORE_UNSAFE', `Waiting for the store to become safe to use again: ${shortMessage(error)}`)
    else if (waitForStore && !this.registry.storeHasResponded)
      warn('HOLDFAST_STORE_UNREACHABLE', describeUnreachable(this.#store, error))
  }

  /** A restart grace period and the wait for a store's first response have warnings of their own. */
  #trackFailures(failure: Failure): void {
    if (failure.kind === 'held') this.#request.onHeld?.()
    const isStarting = failure.kind === 'unavailable' && this.options.waitForStore && !this.registry.storeHasResponded
    if (failure.kind === 'held' || isStarting || (failure.kind === 'not-ready' && failure.restartGrace))
      return this.#failures?.end()
    this.#failures ??= new FailureStreak(this.options)
    this.#failures.onFailure(this.#attemptedAt, () => this.#errorFor(failure))
  }

  #noteHolder(label: string | undefined): void {
    this.#refusingJob = runningJob(this.options.environment.clock, this.#key.name, label)
  }

  /** Warns if a job's work may be taking the job's own key. A job that finds its own earlier run there is ordinary. */
  #checkForOwnJob(): boolean {
    const { name } = this.localKey
    const holder = this.localKey.holder ?? this.#refusingJob
    const { slot, isOnce } = this.#request
    if (!holder?.job || !holder.isHeld || (slot !== undefined && !(isOnce && holder.job === 'schedule'))) return false
    // `once()` can have a key for each entity.
    this.options.warn('HOLDFAST_SELF_DEADLOCK', describeOwnJob(name), holder.job === 'once' ? 'once' : `job ${name}`)
    return true
  }

  /** Warns after waiting for one TTL on the same lease of this `Leases` instance, or of a job in this process. */
  #checkForDeadlock(): void {
    const holder = this.localKey.holder ?? this.#refusingJob
    if (!holder || holder === this.#deadlockCheck?.holder) return
    const { environment, ttlMs, warn } = this.options
    this.#deadlockCheck?.timer.cancel()
    const timer = environment.clock.timer(ttlMs, () => {
      if (!holder.isHeld || this.#checkForOwnJob() || holder !== this.localKey.holder) return
      warn('HOLDFAST_SELF_DEADLOCK', describeSelfDeadlock(this.#key.name, ttlMs))
    })
    this.#deadlockCheck = { holder, timer }
  }

  /** Stops using the owner token, and releases it if the store may have a record of it (invariant I11). */
  #discard(owner: Owner): void {
    if (owner.needsRelease) this.#retire(owner)
    else owner.retired = true
  }

  #retire(owner: Owner): void {
    this.registry.retire(owner, this.options.callTimeoutMs)
  }

  #refuse(refusal: Refusal): void {
    if (this.#isDone) return
    this.#end()
    this.#attempt?.cancel()
    const owner = this.#owner
    if (owner && !owner.retired && (this.#queued || owner.needsRelease)) this.#retire(owner)
    this.registry.unreference(this.localKey)
    this.#trace?.end(this.#attempts, refusal)
    this.#resolve(refusal)
  }

  #end(): void {
    this.#isDone = true
    this.#registration.remove()
    this.#stopListening?.()
    this.#retries?.stop()
    this.#leaveSuccessors()
    this.#failures?.end()
    this.#waitTimer?.cancel()
    this.#deadlockCheck?.timer.cancel()
    const wasAdmitted = this.#request.waitMs > 0 && !this.#localPosition?.remove()
    if (wasAdmitted) this.localKey.leave()
  }

  #errorFor(failure: Failure): Error {
    const { name } = this.#key
    if (failure.kind === 'held') return heldError(this.#details(failure.holder), this.localKey.holder?.isHeld ?? false)
    if (failure.kind === 'not-ready') return notReadyError(this.#store, name, failure)
    if (failure.error instanceof StoreUnsafeError) return failure.error
    const isWaiting = this.options.waitForStore && this.#request.waitMs > 0
    const advice = slowStartAdvice(this.registry.dispatcher, failure.error, !isWaiting)
    return unavailableError(this.#store, `acquire ${JSON.stringify(name)}`, failure.error, advice)
  }

  #details(holder: string | undefined) {
    return {
      key: this.#key.name,
      holder,
      waitedMs: Math.round(this.#now() - this.#startedAt),
      attempts: this.#attempts,
    }
  }

  #attemptEvent(result: AttemptResult): Extract<LeaseEvent, { type: 'attempt' }> {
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
  }

  get #store(): Store {
    return this.registry.dispatcher.store
  }

  get #endsAt(): number {
    return this.#startedAt + this.#request.waitMs
  }

  #now(): number {
    return this.options.environment.clock.now()
  }
}
