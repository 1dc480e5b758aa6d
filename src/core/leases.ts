import { AcquireTimeoutError, LeaseError, StoreUnavailableError, StoreUnsafeError } from '../errors.js'
import { inRootContext } from '../runtime/async-context.js'
import { sleep } from '../runtime/environment.js'
import type { Holding, Key, RevokeOutcome, Store } from '../store.js'
import { CallContext, LazyAbortController, onAbort } from '../util/cancellation.js'
import * as check from '../util/validate.js'
import { type Acquirer, Acquisition } from './acquisition.js'
import { ActiveLease, type LeaseRegistry } from './active-lease.js'
import { callWithTimeout, type Owner } from './attempt.js'
import type { Observe } from './events.js'
import { Lease, type ReleaseResult } from './lease.js'
import { lingeringError, listUnsupportedError, lostWithResult, unavailableError } from './messages.js'
import {
  type AcquireMode,
  type AcquireOptions,
  type LeasesOptions,
  OptionsResolver,
  type ResolvedAcquireOptions,
  resolveSettings,
  type Settings,
  type TryAcquireOptions,
} from './options.js'
import { releaseWithRetry } from './store-call.js'

/** How many `Leases` use a store: the last one to close closes it. */
const users = new WeakMap<Store, number>()

/**
 * Leases over a store. One `Leases` per store and process is enough; `close()` also closes the store, once the last
 * `Leases` made from it is closed (the store closes what it opened, never the client that it was given; a wrapper closes the store that it wraps).
 */
export function createLeases(store: Store, options: LeasesOptions = {}): Leases {
  return new Leases(store, options)
}

export class Leases implements AsyncDisposable {
  readonly #store: Store
  readonly #settings: Settings
  readonly #wishes: OptionsResolver
  readonly #observers = new Set<Observe>()
  readonly #active = new Set<ActiveLease>()
  /** The most recently granted lease of each key in `#active`. */
  readonly #latestByKey = new Map<string, ActiveLease>()
  readonly #waiting = new Map<Acquisition, Promise<unknown>>()
  readonly #background = new Set<Promise<unknown>>()
  readonly #acquirer: Acquirer = {
    retire: (owner, wish) => this.#retire(owner, wish),
    holds: (name) => (this.#latestByKey.get(name)?.remainingMs() ?? 0) > 0,
    reached: false,
  }
  readonly #registry: LeaseRegistry = {
    remove: (lease) => {
      this.#active.delete(lease)
      if (this.#latestByKey.get(lease.key) === lease) this.#latestByKey.delete(lease.key)
    },
    track: (work) => {
      this.#background.add(work)
      void work.then(() => this.#background.delete(work))
    },
    isClosed: () => this.#drained,
  }
  readonly #unsubscribeWarnings: (() => void) | undefined
  #closing: LeaseError | null = null
  #drained = false
  #closed: Promise<void> | null = null

  /** Use {@link createLeases}. */
  constructor(store: Store, options: LeasesOptions) {
    this.#store = store
    this.#settings = resolveSettings(store, options, this.#observers)
    this.#wishes = new OptionsResolver(store, this.#settings, options)
    if (options.observe) this.observe(options.observe)
    this.#unsubscribeWarnings = store.onWarning?.(({ code, message }) => this.#settings.warn(code, message, message))
    users.set(store, (users.get(store) ?? 0) + 1)
  }

  /**
   * One attempt: the lease, or `null` when another holds it or waits in line before us.
   * @throws {StoreUnavailableError} when there is no verdict; it never means "free" or "held".
   */
  tryAcquire(key: string, options?: TryAcquireOptions): Promise<Lease | null> {
    return this.#acquire(key, options, 'tries').then(asLease, nullWhenHeld)
  }

  /**
   * Waits for its turn, `waitMs` at most (default `Infinity`); also for a store that has answered this `Leases` before and is away now. One that was
   * never reached is an error at once, or within some seconds where it says nothing at all.
   * @throws {AcquireTimeoutError} held to the end of the wait · {@link StoreUnavailableError} no verdict ·
   * `signal.reason` when cancelled.
   */
  acquire(key: string, options?: AcquireOptions): Promise<Lease> {
    return this.#acquire(key, options, 'waits').then(asLease)
  }

  /**
   * Acquires, works, releases; resolves with what `work` returns. If the work throws, its error is what you get,
   * always (a failed release is attached to it as `releaseError`). Work that releases its lease itself and goes on is no
   * longer protected, by its own choice.
   * @throws {LeaseLostError} when the lease was lost, even if the work returned; its value is then `result`.
   */
  run<T>(key: string, work: Work<T>): Promise<T>
  run<T>(key: string, options: AcquireOptions, work: Work<T>): Promise<T>
  async run<T>(key: string, optionsOrWork: AcquireOptions | Work<T>, maybeWork?: Work<T>): Promise<T> {
    const [options, work] =
      typeof optionsOrWork === 'function' ? [undefined, optionsOrWork] : [optionsOrWork, maybeWork]
    check.callable('work', work)
    if (typeof optionsOrWork === 'function' && maybeWork !== undefined) {
      this.#settings.warn(
        'HOLDFAST_RUN_ARGUMENT_ORDER',
        'run() ignores arguments after the work function. Pass the options first: run(key, options, work).',
      )
    }
    return underLease(await this.#acquire(key, options, 'waits', true), work as Work<T>)
  }

  /** Who holds it, for people; never for decisions: the answer is old when it arrives. */
  async inspect(key: string): Promise<Holding | null> {
    const ref = this.#key(key)
    return this.#call(`inspect ${JSON.stringify(key)}`, (call) => this.#store.inspect(ref, call))
  }

  /** Everything held in this namespace whose name starts with `prefix`. */
  async *list(prefix = ''): AsyncGenerator<Holding, void, undefined> {
    if (typeof prefix !== 'string')
      throw new TypeError(`prefix must be a string, but got ${check.describeValue(prefix)}`)
    this.#refuseWhenClosed()
    const scope = new CallContext()
    const holdings = inRootContext(() => this.#store.list?.(this.#settings.namespace, prefix, scope))
    if (!holdings) throw listUnsupportedError(this.#store)
    const iterator = holdings[Symbol.asyncIterator]()
    try {
      for (;;) {
        const step = await this.#call('list leases', () => iterator.next())
        if (step.done) return
        yield step.value
      }
    } finally {
      scope.abort()
      inRootContext(() => iterator.return?.().catch(() => {}))
    }
  }

  /**
   * An operator's hand. Plain: its holder is told and its renewals are refused; the key stays taken until it lets go
   * or its TTL (and lock delay) ends. With `force` the key is free at once.
   * The dangerous case: after `force` the old holder may still be working, and exclusion is the operator's risk.
   */
  async revoke(key: string, options: { readonly force?: boolean } = {}): Promise<RevokeOutcome> {
    check.knownOptions('revoke', options, ['force'])
    const { force = false } = options
    check.boolean('force', force)
    const ref = this.#key(key)
    const revoke = this.#store.revoke?.bind(this.#store)
    if (!revoke) throw new LeaseError('ERR_LEASE_UNSUPPORTED', `${this.#store.name} cannot revoke leases`)
    return this.#call(`revoke ${JSON.stringify(key)}`, (call) => revoke(ref, { force }, call))
  }

  /**
   * Calls `listener` with every event from now on, as `createLeases({ observe })` does from the start. Gives a function
   * that ends this.
   */
  observe(listener: Observe): () => void {
    check.callable('listener', listener)
    // One function may be given twice, and each time is ended by itself.
    const observer: Observe = (event) => listener(event)
    this.#observers.add(observer)
    return () => void this.#observers.delete(observer)
  }

  /** The keys whose leases are held right now; reads the clock. */
  heldKeys(): string[] {
    return [...this.#active].flatMap((lease) => (lease.remainingMs() > 0 ? [lease.key] : []))
  }

  /**
   * Cancels waits, aborts the signals of held leases (reason `closed`), waits for their holders to release them, each
   * at most until its deadline, releases what is left, and closes the store. Idempotent.
   * @throws {StoreUnavailableError} listing the leases that could not be released; they may linger up to their TTL.
   */
  close(): Promise<void> {
    this.#closed ??= this.#doClose()
    return this.#closed
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await this.close()
  }

  async #doClose(): Promise<void> {
    this.#closing = new LeaseError('ERR_LEASE_CLOSED', 'this Leases was closed')
    for (const acquisition of [...this.#waiting.keys()]) acquisition.cancel(this.#closing)
    await Promise.allSettled(this.#waiting.values())
    const unknown: string[] = []
    const { clock } = this.#settings.environment
    await Promise.all(
      [...this.#active].map(async (lease) => {
        lease.end('closed')
        const settled = new LazyAbortController()
        void lease.settled.then(() => settled.abort())
        await sleep(clock, lease.deadline - clock.now(), { signal: settled, keepAlive: true })
        await lease.releaseOnce()
        if (lease.unconfirmed) unknown.push(lease.key)
      }),
    )
    while (this.#background.size > 0) await Promise.all(this.#background)
    this.#drained = true
    this.#unsubscribeWarnings?.()
    const left = (users.get(this.#store) ?? 1) - 1
    users.set(this.#store, left)
    if (left === 0) await inRootContext(() => this.#store.close())
    if (unknown.length > 0) throw lingeringError(unknown)
  }

  async #acquire(
    name: string,
    options: AcquireOptions | undefined,
    way: AcquireMode,
    keepAlive = false,
  ): Promise<ActiveLease> {
    const wish = this.#wishes.of(options, way)
    const key = this.#key(name)
    wish.signal?.throwIfAborted()
    const acquisition = new Acquisition(this.#store, wish, key, this.#acquirer)
    const stop = wish.signal && onAbort(wish.signal, () => acquisition.cancel(wish.signal?.reason))
    const acquired = acquisition.run()
    this.#waiting.set(acquisition, acquired)
    try {
      const { owner, grant } = await acquired
      // Cancelled between the grant and this line: as if it had never been granted.
      if (acquisition.cancelled.aborted) {
        this.#retire(owner, wish)
        throw acquisition.cancelled.reason
      }
      const active = new ActiveLease(this.#store, wish, owner, grant, keepAlive, this.#registry)
      this.#active.add(active)
      this.#latestByKey.set(name, active)
      return active
    } finally {
      this.#waiting.delete(acquisition)
      stop?.()
    }
  }

  /** Gives back, in the background, a claim that nobody will use. */
  #retire(owner: Owner, wish: ResolvedAcquireOptions): void {
    owner.retired = true
    const { clock } = this.#settings.environment
    this.#registry.track(releaseWithRetry(this.#store, clock, owner, clock.now() + 2 * wish.callTimeoutMs, wish))
  }

  #key(name: string): Key {
    check.key(name)
    this.#refuseWhenClosed()
    return { namespace: this.#settings.namespace, name }
  }

  #refuseWhenClosed(): void {
    if (this.#closing) throw this.#closing
  }

  async #call<T>(what: string, op: (call: CallContext) => Promise<T>): Promise<T> {
    const { environment, callTimeoutMs } = this.#settings
    const answer = await callWithTimeout(environment.clock, callTimeoutMs, op)
    if ('value' in answer) return answer.value
    throw answer.error instanceof StoreUnsafeError ? answer.error : unavailableError(this.#store, what, answer.error)
  }
}

const asLease = (active: ActiveLease): Lease => new Lease(active)

function nullWhenHeld(error: unknown): null {
  if (error instanceof AcquireTimeoutError) return null
  throw error
}

/** What `run` protects. It should stop when `lease.signal` aborts. */
export type Work<T> = (lease: Lease) => T | PromiseLike<T>

/** Works, then releases. Success is never reported for work that was not protected to its end (I13). */
export async function underLease<T>(active: ActiveLease, work: Work<T>): Promise<T> {
  let result: T
  try {
    result = await work(new Lease(active))
  } catch (error) {
    attach(error, await finish(active), active)
    throw error
  }
  const outcome = await finish(active)
  if (outcome === 'lost') throw lostWithResult(active.lost ?? active.missing, result)
  return result
}

/** The store's reply cannot change the result for a lease that is already lost, so the caller does not wait for it. */
function finish(active: ActiveLease): ReleaseResult | Promise<ReleaseResult> {
  active.look()
  if (!active.lost) return active.releaseOnce()
  active.releaseInBackground()
  return 'lost'
}

/** The work's own error is what the caller gets; what happened to the lease is attached, never put in its place. */
function attach(error: unknown, outcome: ReleaseResult, lease: ActiveLease): void {
  if (outcome === 'released' || typeof error !== 'object' || error === null || !Object.isExtensible(error)) return
  const releaseError = outcome === 'lost' ? (lease.lost ?? lease.missing) : lingering(lease)
  if (error === releaseError || 'releaseError' in error) return
  Object.defineProperty(error, 'releaseError', { value: releaseError, configurable: true, writable: true })
}

const lingering = ({ key, unconfirmed }: ActiveLease) =>
  new StoreUnavailableError(
    `no answer to the release of ${JSON.stringify(key)}: it may linger up to its TTL`,
    {},
    { cause: unconfirmed?.error },
  )
