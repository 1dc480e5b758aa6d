import { effectOf } from '../../../core/store-errors.js'
import type { Clock } from '../../../runtime/environment.js'
import type { AcquireOutcome, Adoption, Claim, ClaimRef, RenewOutcome, Store, Watch } from '../../../store.js'
import { CallContext, cancelledError, unlessAborted } from '../../../util/cancellation.js'
import type { Report, StoreCall } from '../protocol.js'
import type { Keeper } from './keeper.js'

/** Makes the application's calls to the store. Their timeouts and limits are enforced by the application. */
export class Calls {
  readonly #store: Store
  readonly #clock: Clock
  readonly #keeper: Keeper
  readonly #report: (report: Report) => void
  /** The calls in flight and the open watches and iterators, by the ID of their request. */
  readonly #contexts = new Map<number, CallContext>()
  readonly #iterators = new Map<number, AsyncIterator<unknown>>()
  /** By owner token. A store can recognize the retry of a claim by its identity, which a message does not keep. */
  readonly #unansweredClaims = new Map<string, Claim>()
  /** The ID of each owner token's latest request for a grant, until that ends or the token is released. */
  readonly #awaitedGrants = new Map<string, number>()

  constructor(store: Store, clock: Clock, keeper: Keeper, report: (report: Report) => void) {
    this.#store = store
    this.#clock = clock
    this.#keeper = keeper
    this.#report = report
  }

  async call(id: number, call: StoreCall): Promise<unknown> {
    const context = this.#open(id, call.options)
    if (!call.grantPolicy) return this.#call(id, call, context)
    const request = call.args[0] as Claim | Adoption
    const owner = 'newOwner' in request ? request.newOwner : request.owner
    const sentAt = this.#clock.now()
    this.#awaitedGrants.set(owner, id)
    try {
      const outcome = (await this.#call(id, call, context)) as AcquireOutcome | RenewOutcome
      const isAwaited = !context.aborted && this.#awaitedGrants.has(owner)
      if (isAwaited && (outcome.kind === 'granted' || outcome.kind === 'renewed')) {
        const { key, ttlMs, lockDelayMs, fenceFloor } = request
        const held = { key, owner, ttlMs, lockDelayMs, fence: outcome.fence, fenceFloor }
        this.#keeper.keepUnread(held, call.grantPolicy, { sentAt, ttlMs: outcome.ttlMs })
      }
      return outcome
    } finally {
      if (this.#awaitedGrants.get(owner) === id) this.#awaitedGrants.delete(owner)
    }
  }

  async #call(id: number, { method, args }: StoreCall, context: CallContext): Promise<unknown> {
    context.reportProgress = () => this.#report({ type: 'hint', id })
    try {
      if (method === 'acquire') return await this.#acquire(args[0] as Claim, context)
      if (method === 'release' || method === 'detach') {
        const { owner } = args[0] as ClaimRef
        this.#unansweredClaims.delete(owner)
        this.#awaitedGrants.delete(owner)
        this.#keeper.dropUnread(owner)
        const renewal = this.#keeper.lastRenewal(owner)
        if (renewal) await unlessAborted(renewal, context)
      }
      return await this.#invoke(method, [...args, context])
    } finally {
      this.#contexts.delete(id)
    }
  }

  async #acquire(given: Claim, context: CallContext): Promise<AcquireOutcome> {
    const { owner } = given
    const isRetry = this.#unansweredClaims.has(owner)
    const claim = this.#unansweredClaims.getOrInsert(owner, given)
    try {
      const outcome = await this.#store.acquire(claim, context)
      this.#unansweredClaims.delete(owner)
      return outcome
    } catch (error) {
      // If this or an earlier request may have taken effect, the claim stays until the core retries or releases it.
      if (!isRetry && effectOf(error) === 'none') this.#unansweredClaims.delete(owner)
      throw error
    }
  }

  /** Resolves with `sinceAsked`. */
  async watch(id: number, { args, options }: StoreCall): Promise<boolean | undefined> {
    const context = this.#open(id, options)
    const onHint = () => this.#report({ type: 'hint', id })
    const watch = (await this.#invoke('watch', [...args, onHint, context])) as Watch
    if (context.aborted) {
      watch.close()
      throw cancelledError(context)
    }
    // The call has ended, so closing the watch must not abort its signal.
    this.#open(id, {}).addEventListener('abort', () => watch.close())
    return watch.sinceAsked
  }

  iterate(id: number, { method, args, options }: StoreCall): void {
    const context = this.#open(id, options)
    context.reportProgress = () => this.#report({ type: 'hint', id })
    const iterable = this.#invoke(method, [...args, context]) as AsyncIterable<unknown>
    this.#iterators.set(id, iterable[Symbol.asyncIterator]())
  }

  next(id: number): Promise<IteratorResult<unknown>> {
    return this.#iterators.get(id)?.next() ?? Promise.reject(cancelledError(AbortSignal.abort()))
  }

  cancel(id: number): void {
    this.#contexts.get(id)?.abort()
    this.#contexts.delete(id)
    this.#iterators
      .get(id)
      ?.return?.()
      .catch(() => {})
    this.#iterators.delete(id)
  }

  #open(id: number, options: object): CallContext {
    const context = Object.assign(new CallContext(), options)
    this.#contexts.set(id, context)
    return context
  }

  #invoke(method: keyof Store, args: readonly unknown[]): unknown {
    return Reflect.apply(this.#store[method] as () => unknown, this.#store, args)
  }
}
