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
import { listen, releaseWithRetry, type UnconfirmedRelease } from './store-call.js'

/** What a lease needs from its `Leases`. */
export interface LeaseRegistry {
  /** Stops tracking the lease. Idempotent. */
  remove(lease: ActiveLease): void
  /** Makes `close()` wait for `work`, which must not reject. */
  track(work: Promise<unknown>): void
  /** True once `close()` no longer waits for anything. */
  isClosed(): boolean
}

/** The working part of a lease: from its grant to its loss or release, and the clean-up after either. */
export class ActiveLease implements LeaseCore, RenewerEvents {
  readonly key: string
  readonly owner: string
  readonly fence: bigint
  readonly scope: string
  readonly ttlMs: number
  readonly #store: Store
  readonly #wish: ResolvedAcquireOptions
  readonly #owner: Owner
  readonly #grant: Grant
  readonly #keeper: LeaseRenewer
  /** Made when somebody asks for the signal. */
  #scope: LazyAbortController | undefined
  readonly #registry: LeaseRegistry
  /** The acquirer's async context. Abort listeners and observers run in it, whatever triggered them. */
  readonly #context = new AsyncResource('HoldfastLease')
  #state: 'held' | 'lost' | 'releasing' = 'held'
  #lost: LeaseLostError | null = null
  #lastError: unknown
  #endedAt = 0
  #release: Promise<ReleaseResult> | null = null
  /** Made when somebody waits for it. */
  #settled: Deferred | undefined
  #retry: Promise<ReleaseResult> | null = null
  #unconfirmed: UnconfirmedRelease | null = null
  #maxHoldAt: number | undefined
  #maxHold: Timer | undefined
  #cleanUp: Timer | undefined
  readonly #watch: Watch | undefined

  constructor(
    store: Store,
    wish: ResolvedAcquireOptions,
    owner: Owner,
    grant: Grant,
    keepAlive: boolean,
    registry: LeaseRegistry,
  ) {
    this.key = owner.key.name
    this.owner = owner.owner
    this.fence = grant.fence
    this.scope = wish.fenceScope
    this.ttlMs = grant.ttlMs
    this.#store = store
    this.#wish = wish
    this.#owner = owner
    this.#grant = grant
    this.#registry = registry
    const { clock } = wish.environment
    const { ttlMs, lockDelayMs, fenceFloor } = wish
    const held = { key: owner.key, owner: owner.owner, ttlMs, lockDelayMs, fence: grant.fence, fenceFloor }
    this.#keeper = new LeaseRenewer(store, clock, held, wish, grant, this, keepAlive)
    if (wish.maxHoldMs !== undefined) {
      this.#maxHoldAt = grant.sentAt + wish.maxHoldMs
      const left = Math.max(this.#maxHoldAt - clock.now(), 0)
      this.#maxHold = clock.timer(left, () => this.look(), { keepAlive, prompt: true })
    }
    if (wish.heartbeat)
      this.#watch = listen(store, held, () => this.#context.runInAsyncScope(() => this.#keeper.hint()))
    emit(wish.observers, 'acquired', () => {
      const { waitedMs, attempts } = grant
      return { type: 'acquired', ...this.#about(), waitedMs, attempts }
    })
  }

  get signal(): AbortSignal {
    if (!this.#scope) {
      this.#scope = new LazyAbortController()
      if (this.#lost) this.#scope.abort(this.#lost)
    }
    return this.#scope.realSignal()
  }

  get deadline(): number {
    return this.#keeper.deadline
  }

  /** Resolves when its holder lets go: the release has begun. */
  get settled(): Promise<void> {
    this.#settled ??= deferred()
    if (this.#release) this.#settled.resolve()
    return this.#settled.promise
  }

  /** Set if the store did not confirm the release: the key may stay taken until its TTL ends. */
  get unconfirmed(): UnconfirmedRelease | null {
    return this.#unconfirmed
  }

  get lost(): LeaseLostError | null {
    return this.#lost
  }

  remainingMs(): number {
    return this.#state === 'held' ? Math.max(this.#keeper.deadline - this.#now(), 0) : 0
  }

  look(): void {
    if (this.#state === 'held') this.#keeper.look()
    if (this.#maxHoldAt !== undefined && this.#now() >= this.#maxHoldAt) this.end('max-hold')
  }

  async renew(): Promise<void> {
    this.look()
    if (this.#state === 'held') {
      const error = await this.#context.runInAsyncScope(() => this.#keeper.renew())
      this.look()
      if (error !== null && this.#state === 'held')
        throw unavailableError(this.#store, `renew ${JSON.stringify(this.key)}`, error)
    }
    if (this.#state !== 'held') throw this.#lost ?? releasedError(this)
  }

  setLife(life: Life): Promise<void> {
    this.#keeper.setLife(resolveLife(this.#store, this.#wish, life))
    return this.renew()
  }

  /** What a release that found nothing means: it was gone before, and nobody told us. */
  get missing(): LeaseLostError {
    return lostError(this.#facts('missing', 0))
  }

  /** Ends the lease from our side; the store learns of it when the work has settled. */
  end(reason: LossReason): void {
    if (this.#state !== 'held') return
    this.#keeper.stop()
    this.ended(reason)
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
    this.look()
    this.#release ??= this.#context.runInAsyncScope(() => this.#doRelease())
    return this.#release
  }

  /** Cleans up after a loss that the caller is told about anyway. `close()` waits for it, but reports no failure. */
  releaseInBackground(): void {
    this.#registry.track(this.releaseOnce())
    this.#registry.remove(this)
  }

  /** Emits no event: observers count on one `released` event for each `acquired` event. */
  async #retryRelease(previous: UnconfirmedRelease): Promise<ReleaseResult> {
    const answer = await this.#sendRelease(this.#now(), true)
    if (answer.kind === 'unknown') {
      this.#unconfirmed = { ...answer, mayHaveLanded: answer.mayHaveLanded || previous.mayHaveLanded }
      this.#retry = null
      return 'unknown'
    }
    this.#unconfirmed = null
    return previous.mayHaveLanded ? 'released' : resultOf(answer)
  }

  #sendRelease(startedAt: number, wasHeld: boolean): Promise<ReleaseOutcome | UnconfirmedRelease> {
    const { clock } = this.#wish.environment
    const until = startedAt + 2 * this.#wish.callTimeoutMs
    return releaseWithRetry(this.#store, clock, this.#owner, until, this.#wish, () => this.#keepMs(wasHeld))
  }

  async #doRelease(): Promise<ReleaseResult> {
    const wasHeld = this.#state === 'held'
    const now = this.#now()
    if (wasHeld) {
      this.#state = 'releasing'
      this.#endedAt = now
    }
    this.#keeper.stop()
    this.#maxHold?.cancel()
    this.#cleanUp?.cancel()
    this.#watch?.close()
    this.#owner.retired = true
    this.#settled?.resolve()
    // Within two call time-outs in all: a renewal in flight first, then the release, then once more if time is left.
    const renewal = this.#keeper.waitForRenewal()
    if (renewal) await renewal
    const answer = await this.#sendRelease(now, wasHeld)
    if (answer.kind === 'unknown') this.#unconfirmed = answer
    const outcome = wasHeld ? resultOf(answer) : 'lost'
    this.#keeper.dispose()
    // It was gone before, and this is how we learn of it.
    if (wasHeld && outcome === 'lost') this.#tellLost('missing', 0)
    emit(this.#wish.observers, 'released', () => ({
      type: 'released',
      ...this.#about(),
      outcome,
      heldForMs: this.#heldForMs(),
      ...(answer.kind === 'unknown' && { error: answer.error }),
    }))
    this.#registry.remove(this)
    return outcome
  }

  /** What must stay taken: the rest of the minimal hold, and after a loss the rest of the lock delay. */
  #keepMs(wasHeld: boolean): number {
    const now = this.#now()
    const minHold = this.#grant.answeredAt + this.#wish.minHoldMs - now
    const lockDelay = wasHeld ? 0 : this.#endedAt + this.#wish.lockDelayMs - now
    return Math.max(0, Math.ceil(minHold), Math.ceil(lockDelay))
  }

  /** The keeper tells of the end, of a renewal, and of one without a verdict. */
  ended(reason: LossReason): void {
    this.#state = 'lost'
    const now = this.#now()
    this.#endedAt = reason === 'expired' ? this.#keeper.deadline : now
    const lateByMs = Math.max(now - this.#keeper.deadline, 0)
    this.#lost = lostError(this.#facts(reason, lateByMs), this.#lastError)
    this.#maxHold?.cancel()
    this.#watch?.close()
    this.#context.runInAsyncScope(() => {
      this.#armCleanUp()
      this.#tellLost(reason, lateByMs)
      this.#scope?.abort(this.#lost)
    })
  }

  #tellLost(reason: LossReason, lateByMs: number): void {
    emit(this.#wish.observers, 'lost', () => ({ type: 'lost', ...this.#about(), ...this.#facts(reason, lateByMs) }))
  }

  /** On a shared session the record would live on: tell the store when a TTL store would have freed it by itself. */
  #armCleanUp(): void {
    const { clock } = this.#wish.environment
    const freedAt =
      this.#keeper.deadline + this.ttlMs * this.#wish.driftRatio + this.#wish.marginMs + this.#wish.lockDelayMs
    this.#cleanUp = clock.timer(Math.max(freedAt - clock.now(), 0), () => void this.release(), { prompt: true })
  }

  renewed(latencyMs: number): void {
    this.#lastError = undefined
    emit(this.#wish.observers, 'renewed', () => ({ type: 'renewed', ...this.#about(), latencyMs }))
  }

  atRisk(error: unknown): void {
    this.#lastError = error
    emit(this.#wish.observers, 'at-risk', () => ({
      type: 'at-risk',
      ...this.#about(),
      remainingMs: this.remainingMs(),
      error,
    }))
  }

  #now(): number {
    return this.#wish.environment.clock.now()
  }

  #heldForMs(): number {
    return (this.#endedAt || this.#now()) - this.#grant.sentAt
  }

  #facts(reason: LossReason, lateByMs: number) {
    return { key: this.key, fence: this.fence, reason, heldForMs: this.#heldForMs(), lateByMs }
  }

  #about() {
    return { namespace: this.#wish.namespace, key: this.key, store: this.#store.name, fence: this.fence }
  }
}

const resultOf = ({ kind }: ReleaseOutcome | UnconfirmedRelease): ReleaseResult => (kind === 'absent' ? 'lost' : kind)
