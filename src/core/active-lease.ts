import { AsyncResource } from 'node:async_hooks'
import type { LeaseLostError } from '../errors.js'
import type { Timer } from '../runtime/environment.js'
import type { Life, LossReason, ReleaseOutcome, Store, Watch } from '../store.js'
import { type Deferred, deferred } from '../util/async.js'
import { LazyAbortController } from '../util/cancellation.js'
import type { Grant, Owner } from './attempt.js'
import { emit } from './events.js'
import type { LeaseCore, ReleaseResult } from './lease.js'
import { lostError, releasedError, unavailableError } from './messages.js'
import { type ResolvedAcquireOptions, resolveLife } from './options.js'
import { LeaseRenewer, type RenewerEvents } from './renewer.js'
import { releaseWithRetry, subscribeToHints, type UnconfirmedRelease } from './store-call.js'

/** What a lease needs from its `Leases`. */
export interface LeaseRegistry {
  /** Stops tracking the lease. Idempotent. */
  remove(lease: ActiveLease): void
  /** Makes `close()` wait for `work`, which must not reject. */
  track(work: Promise<unknown>): void
  /** True once `close()` no longer waits for anything. */
  isClosed(): boolean
}

/** The state machine behind a `Lease`, from the grant through loss or release to cleanup. */
export class ActiveLease implements LeaseCore, RenewerEvents {
  readonly key: string
  readonly owner: string
  readonly fence: bigint
  readonly scope: string
  readonly ttlMs: number
  readonly #store: Store
  readonly #options: ResolvedAcquireOptions
  readonly #owner: Owner
  readonly #grant: Grant
  readonly #renewer: LeaseRenewer
  /** Created on the first access to `signal`. */
  #abortController: LazyAbortController | undefined
  readonly #registry: LeaseRegistry
  /** The acquirer's async context. Abort listeners and observers run in it, whatever triggered them. */
  readonly #context = new AsyncResource('HoldfastLease')
  #state: 'held' | 'lost' | 'releasing' = 'held'
  #lost: LeaseLostError | null = null
  #lastError: unknown
  #endedAt = 0
  #release: Promise<ReleaseResult> | null = null
  /** Created on the first access to `releaseStarted`. */
  #releaseStarted: Deferred | undefined
  #retry: Promise<ReleaseResult> | null = null
  #unconfirmed: UnconfirmedRelease | null = null
  #maxHoldAt: number | undefined
  #maxHoldTimer: Timer | undefined
  #cleanupTimer: Timer | undefined
  readonly #watch: Watch | undefined

  constructor(
    store: Store,
    options: ResolvedAcquireOptions,
    owner: Owner,
    grant: Grant,
    keepAlive: boolean,
    registry: LeaseRegistry,
  ) {
    this.key = owner.key.name
    this.owner = owner.owner
    this.fence = grant.fence
    this.scope = options.fenceScope
    this.ttlMs = grant.ttlMs + options.extraTtlMs
    this.#store = store
    this.#options = options
    this.#owner = owner
    this.#grant = grant
    this.#registry = registry
    const { clock } = options.environment
    const { ttlMs, fenceFloor } = options
    const lockDelayMs = options.lockDelayMs + options.extraTtlMs
    const held = { key: owner.key, owner: owner.owner, ttlMs, lockDelayMs, fence: grant.fence, fenceFloor }
    this.#renewer = new LeaseRenewer(store, clock, held, options, grant, this, keepAlive)
    if (options.maxHoldMs !== undefined) {
      this.#maxHoldAt = grant.sentAt + options.maxHoldMs
      const delayMs = Math.max(this.#maxHoldAt - clock.now(), 0)
      this.#maxHoldTimer = clock.timer(delayMs, () => this.checkExpiry(), { keepAlive, prompt: true })
    }
    if (options.heartbeat)
      this.#watch = subscribeToHints(store, held, () => this.#context.runInAsyncScope(() => this.#renewer.onHint()))
    emit(options.observers, 'acquired', () => {
      const { waitedMs, attempts } = grant
      return { type: 'acquired', ...this.#eventFields(), waitedMs, attempts }
    })
  }

  get signal(): AbortSignal {
    if (!this.#abortController) {
      this.#abortController = new LazyAbortController()
      if (this.#lost) this.#abortController.abort(this.#lost)
    }
    return this.#abortController.realSignal()
  }

  get deadline(): number {
    return this.#renewer.deadline
  }

  /** Resolves when the first release begins. */
  get releaseStarted(): Promise<void> {
    this.#releaseStarted ??= deferred()
    if (this.#release) this.#releaseStarted.resolve()
    return this.#releaseStarted.promise
  }

  /** Set if the store did not confirm the release: the key may stay taken until its TTL ends. */
  get unconfirmed(): UnconfirmedRelease | null {
    return this.#unconfirmed
  }

  get lost(): LeaseLostError | null {
    return this.#lost
  }

  remainingMs(): number {
    return this.#state === 'held' ? Math.max(this.#renewer.deadline - this.#now(), 0) : 0
  }

  /** Reads the clock, but unlike `checkExpiry()` runs no listeners. */
  get isHeld(): boolean {
    return this.remainingMs() > 0 && !this.#isPastMaxHold()
  }

  #isPastMaxHold(): boolean {
    return this.#maxHoldAt !== undefined && this.#now() >= this.#maxHoldAt
  }

  checkExpiry(): void {
    if (this.#state === 'held') this.#renewer.checkExpiry()
    if (this.#isPastMaxHold()) this.end('max-hold')
  }

  async renew(): Promise<void> {
    this.checkExpiry()
    if (this.#state === 'held') {
      const error = await this.#context.runInAsyncScope(() => this.#renewer.renew())
      this.checkExpiry()
      if (error !== null && this.#state === 'held')
        throw unavailableError(this.#store, `renew ${JSON.stringify(this.key)}`, error)
    }
    if (this.#state !== 'held') throw this.#lost ?? releasedError(this)
  }

  setLife(life: Life): Promise<void> {
    this.#renewer.setLife(resolveLife(this.#store, this.#options, life))
    return this.renew()
  }

  /** Creates the error for a loss that was detected only when the release found no lease in the store. */
  missingError(): LeaseLostError {
    return lostError(this.#lossDetails('missing', 0))
  }

  /** Marks the lease as lost locally. The key stays locked in the store, so that the work has time to stop. */
  end(reason: LossReason): void {
    if (this.#state !== 'held') return
    this.#renewer.stop()
    this.onLost(reason)
  }

  /** Releases the lease, or retries a release that ended as `unknown`. */
  release(): Promise<ReleaseResult> {
    if (this.#unconfirmed && !this.#lost && !this.#retry && !this.#registry.isClosed()) {
      this.#retry = this.#retryRelease(this.#unconfirmed)
      this.#registry.track(this.#retry)
    }
    return this.#retry ?? this.releaseOnce()
  }

  /** Returns the result of the first release, starting it if necessary. */
  releaseOnce(): Promise<ReleaseResult> {
    // Before the check below: this can run an abort listener, which may itself release the lease.
    this.checkExpiry()
    this.#release ??= this.#context.runInAsyncScope(() => this.#doRelease())
    return this.#release
  }

  /** Releases a lease whose loss is already being reported. `close()` waits for this, but ignores a failure. */
  releaseInBackground(): void {
    this.#registry.track(this.releaseOnce())
    this.#registry.remove(this)
  }

  /** Emits no event: observers count on one `released` event for each `acquired` event. */
  async #retryRelease(previous: UnconfirmedRelease): Promise<ReleaseResult> {
    const result = await this.#sendRelease(this.#now(), true)
    if (result.kind === 'unknown') {
      this.#unconfirmed = { ...result, mayHaveExecuted: result.mayHaveExecuted || previous.mayHaveExecuted }
      this.#retry = null
      return 'unknown'
    }
    this.#unconfirmed = null
    return previous.mayHaveExecuted ? 'released' : toReleaseResult(result)
  }

  #sendRelease(startedAt: number, wasHeld: boolean): Promise<ReleaseOutcome | UnconfirmedRelease> {
    const { clock } = this.#options.environment
    const deadline = startedAt + 2 * this.#options.callTimeoutMs
    return releaseWithRetry(this.#store, clock, this.#owner, deadline, this.#options, () => this.#keepMs(wasHeld))
  }

  async #doRelease(): Promise<ReleaseResult> {
    const wasHeld = this.#state === 'held'
    const now = this.#now()
    if (wasHeld) {
      this.#state = 'releasing'
      this.#endedAt = now
    }
    this.#renewer.stop()
    this.#maxHoldTimer?.cancel()
    this.#cleanupTimer?.cancel()
    this.#watch?.close()
    this.#owner.retired = true
    this.#releaseStarted?.resolve()
    // Waiting for a renewal in flight, the release and its retries share a budget of two call timeouts.
    const renewal = this.#renewer.waitForRenewal()
    if (renewal) await renewal
    const result = await this.#sendRelease(now, wasHeld)
    if (result.kind === 'unknown') this.#unconfirmed = result
    const outcome = wasHeld ? toReleaseResult(result) : 'lost'
    this.#renewer.dispose()
    // The store no longer had the lease, and no renewal had detected that.
    if (wasHeld && outcome === 'lost') this.#emitLost('missing', 0)
    emit(this.#options.observers, 'released', () => ({
      type: 'released',
      ...this.#eventFields(),
      outcome,
      heldForMs: this.#heldForMs(),
      ...(result.kind === 'unknown' && { error: result.error }),
    }))
    this.#registry.remove(this)
    return outcome
  }

  /** Returns how long the key must stay locked: the rest of the minimum hold or, after a loss, of the lock delay. */
  #keepMs(wasHeld: boolean): number {
    const now = this.#now()
    const minHold = this.#grant.receivedAt + this.#options.minHoldMs - now
    const lockDelay = wasHeld ? 0 : this.#endedAt + this.#options.lockDelayMs - now
    return Math.max(0, Math.ceil(minHold), Math.ceil(lockDelay))
  }

  onLost(reason: LossReason): void {
    this.#state = 'lost'
    const now = this.#now()
    this.#endedAt = reason === 'expired' ? this.#renewer.deadline : now
    const lateByMs = Math.max(now - this.#renewer.deadline, 0)
    this.#lost = lostError(this.#lossDetails(reason, lateByMs), this.#lastError)
    this.#maxHoldTimer?.cancel()
    this.#watch?.close()
    this.#context.runInAsyncScope(() => {
      this.#scheduleCleanup()
      this.#emitLost(reason, lateByMs)
      this.#abortController?.abort(this.#lost)
    })
  }

  #emitLost(reason: LossReason, lateByMs: number): void {
    emit(this.#options.observers, 'lost', () => ({
      type: 'lost',
      ...this.#eventFields(),
      ...this.#lossDetails(reason, lateByMs),
    }))
  }

  /**
   * Schedules the release of a lost lease for the time at which its TTL and lock delay end. A session-based store would
   * otherwise keep it for as long as the shared session lasts.
   */
  #scheduleCleanup(): void {
    const { clock } = this.#options.environment
    const freedAt =
      this.#renewer.deadline +
      this.#grant.ttlMs * this.#options.driftRatio +
      this.#options.extraTtlMs +
      this.#options.marginMs +
      this.#options.lockDelayMs
    this.#cleanupTimer = clock.timer(Math.max(freedAt - clock.now(), 0), () => void this.release(), { prompt: true })
  }

  onRenewed(latencyMs: number): void {
    this.#lastError = undefined
    emit(this.#options.observers, 'renewed', () => ({ type: 'renewed', ...this.#eventFields(), latencyMs }))
  }

  onAtRisk(error: unknown): void {
    this.#lastError = error
    emit(this.#options.observers, 'at-risk', () => ({
      type: 'at-risk',
      ...this.#eventFields(),
      remainingMs: this.remainingMs(),
      error,
    }))
  }

  #now(): number {
    return this.#options.environment.clock.now()
  }

  #heldForMs(): number {
    return (this.#endedAt || this.#now()) - this.#grant.sentAt
  }

  #lossDetails(reason: LossReason, lateByMs: number) {
    return { key: this.key, fence: this.fence, reason, heldForMs: this.#heldForMs(), lateByMs }
  }

  #eventFields() {
    return { namespace: this.#options.namespace, key: this.key, store: this.#store.name, fence: this.fence }
  }
}

const toReleaseResult = ({ kind }: ReleaseOutcome | UnconfirmedRelease): ReleaseResult =>
  kind === 'absent' ? 'lost' : kind
