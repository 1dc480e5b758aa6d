import { AcquireTimeoutError, LeaseError, StoreUnsafeError } from '../errors.js'
import { inRootContext } from '../runtime/async-context.js'
import { sleep } from '../runtime/environment.js'
import type { Holding, Key, RevokeOutcome, Store } from '../store.js'
import { CallContext, LazyAbortController, onAbort } from '../util/cancellation.js'
import * as check from '../util/validate.js'
import { type Acquirer, Acquisition } from './acquisition.js'
import { ActiveLease, type LeaseRegistry } from './active-lease.js'
import type { Owner } from './attempt.js'
import type { Observe } from './events.js'
import { Lease, type ReleaseResult } from './lease.js'
import {
  listUnsupportedError,
  lostWithResult,
  unavailableError,
  unconfirmedReleaseError,
  unreleasedKeysError,
} from './messages.js'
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
import { callWithTimeout, releaseWithRetry } from './store-call.js'

/** The function that `run()` executes while it holds the lease. It should stop when `lease.signal` aborts. */
export type Work<T> = (lease: Lease) => T | PromiseLike<T>

/** The number of open `Leases` instances for each store. The last one to close also closes the store. */
const storeRefCounts = new WeakMap<Store, number>()

/**
 * Creates a lease manager for a store. One instance per store and process is enough.
 *
 * Closing the last instance that uses a store also closes the store, and any store that it wraps. A client that you
 * passed to the store stays open.
 *
 * @example
 * ```ts
 * import { createLeases } from 'holdfast'
 * import { sqliteStore } from 'holdfast/sqlite'
 *
 * const leases = createLeases(sqliteStore({ path: 'leases.db' }), { ttlMs: 30_000 })
 * await leases.run('report', (lease) => console.log(`fencing token: ${lease.fence}`))
 * await leases.close()
 * ```
 */
export function createLeases(store: Store, options: LeasesOptions = {}): Leases {
  return new Leases(store, options)
}

/** Acquires, renews and inspects the leases of one namespace. Created by {@link createLeases}. */
export class Leases implements AsyncDisposable {
  readonly #store: Store
  readonly #settings: Settings
  readonly #optionsResolver: OptionsResolver
  readonly #observers = new Set<Observe>()
  readonly #active = new Set<ActiveLease>()
  /** The most recently granted lease of each key in `#active`. */
  readonly #latestByKey = new Map<string, ActiveLease>()
  readonly #waiting = new Map<Acquisition, Promise<unknown>>()
  readonly #background = new Set<Promise<unknown>>()
  readonly #acquirer: Acquirer = {
    retire: (owner, options) => this.#retire(owner, options),
    holds: (name) => this.#latestByKey.get(name)?.isHeld ?? false,
    storeHasResponded: false,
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
  #closedError: LeaseError | null = null
  #drained = false
  #closed: Promise<void> | null = null

  /** Use {@link createLeases}. */
  constructor(store: Store, options: LeasesOptions) {
    this.#store = store
    this.#settings = resolveSettings(store, options, this.#observers)
    this.#optionsResolver = new OptionsResolver(store, this.#settings, options)
    if (options.observe) this.observe(options.observe)
    this.#unsubscribeWarnings = store.onWarning?.(({ code, message }) => this.#settings.warn(code, message, message))
    storeRefCounts.set(store, (storeRefCounts.get(store) ?? 0) + 1)
  }

  /**
   * Makes one attempt to acquire the key. Resolves with `null` if it is held or other waiters are queued for it.
   * @throws {StoreUnavailableError} if the store call failed. The key may be either free or held.
   * @example
   * ```ts
   * import { createLeases } from 'holdfast'
   * import { memoryStore } from 'holdfast/memory'
   *
   * await using leases = createLeases(memoryStore())
   * await using lease = await leases.tryAcquire('report')
   * console.log(lease ? 'acquired' : 'already running')
   * ```
   */
  tryAcquire(key: string, options?: TryAcquireOptions): Promise<Lease | null> {
    return this.#acquire(key, options, 'try').then(asLease, nullWhenHeld)
  }

  /**
   * Acquires the key, waiting up to `waitMs` (default `Infinity`). The wait continues through an outage if the store
   * has responded to an earlier acquisition or `waitForStore` is set. Otherwise it fails immediately, or after a few
   * seconds of timeouts.
   * @throws {AcquireTimeoutError} if the key is still held when the wait ends.
   * @throws {StoreUnavailableError} if the store is unavailable or not ready.
   * @throws `signal.reason` if the acquisition is cancelled.
   * @example
   * ```ts
   * import { createLeases } from 'holdfast'
   * import { memoryStore } from 'holdfast/memory'
   *
   * await using leases = createLeases(memoryStore())
   * await using lease = await leases.acquire('report', { waitMs: 5_000 })
   * lease.assertHeld()
   * ```
   */
  acquire(key: string, options?: AcquireOptions): Promise<Lease> {
    return this.#acquire(key, options, 'wait').then(asLease)
  }

  /**
   * Acquires the key, calls `work`, releases the lease and resolves with the result of `work`. If `work` throws, its
   * error is rethrown, with any release failure attached as `releaseError`. If `work` releases the lease itself, the
   * rest of it runs unprotected.
   * @throws {LeaseLostError} if the lease was lost, even though `work` returned. The return value is in `result`.
   * @example
   * ```ts
   * import { createLeases } from 'holdfast'
   * import { memoryStore } from 'holdfast/memory'
   *
   * await using leases = createLeases(memoryStore())
   * await leases.run('sync', { waitMs: 5_000 }, ({ signal }) => fetch('https://example.com/sync', { signal }))
   * ```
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
    return runWithLease(await this.#acquire(key, options, 'wait', true), work as Work<T>)
  }

  /** Returns the current lease on the key, or `null`. For display only: the result may already be out of date. */
  async inspect(key: string): Promise<Holding | null> {
    const ref = this.#resolveKey(key)
    return this.#call(`inspect ${JSON.stringify(key)}`, (call) => this.#store.inspect(ref, call))
  }

  /** Lists the leases in this namespace whose keys start with `prefix`. */
  async *list(prefix = ''): AsyncGenerator<Holding, void, undefined> {
    if (typeof prefix !== 'string')
      throw new TypeError(`prefix must be a string, but got ${check.describeValue(prefix)}`)
    this.#assertOpen()
    const call = new CallContext()
    const holdings = inRootContext(() => this.#store.list?.(this.#settings.namespace, prefix, call))
    if (!holdings) throw listUnsupportedError(this.#store)
    const iterator = holdings[Symbol.asyncIterator]()
    try {
      for (;;) {
        const item = await this.#call('list leases', () => iterator.next())
        if (item.done) return
        yield item.value
      }
    } finally {
      call.abort()
      inRootContext(() => iterator.return?.().catch(() => {}))
    }
  }

  /**
   * Revokes the current lease on the key. The holder is notified and its renewals are rejected, but the key stays
   * locked until the holder releases it or its TTL and lock delay expire.
   *
   * `force` frees the key immediately. This can break mutual exclusion, because the holder may still be working.
   */
  async revoke(key: string, options: { readonly force?: boolean } = {}): Promise<RevokeOutcome> {
    check.knownOptions('revoke', options, ['force'])
    const { force = false } = options
    check.boolean('force', force)
    const ref = this.#resolveKey(key)
    const revoke = this.#store.revoke?.bind(this.#store)
    if (!revoke) throw new LeaseError('ERR_LEASE_UNSUPPORTED', `${this.#store.name} cannot revoke leases`)
    return this.#call(`revoke ${JSON.stringify(key)}`, (call) => revoke(ref, { force }, call))
  }

  /** Calls `listener` with every later event. Returns a function that unsubscribes. */
  observe(listener: Observe): () => void {
    check.callable('listener', listener)
    // A wrapper keeps two subscriptions of the same function independent.
    const observer: Observe = (event) => listener(event)
    this.#observers.add(observer)
    return () => void this.#observers.delete(observer)
  }

  /** Returns the keys on which this instance holds an unexpired lease. */
  heldKeys(): string[] {
    return [...this.#active].flatMap((lease) => (lease.isHeld ? [lease.key] : []))
  }

  /**
   * Cancels pending acquisitions and aborts the signal of every held lease with reason `closed`. Waits for each lease
   * to be released or to reach its deadline, releases the remaining ones, and closes the store. Idempotent.
   * @throws {StoreUnavailableError} if some leases could not be released. They may stay locked until their TTL expires.
   */
  close(): Promise<void> {
    this.#closed ??= this.#doClose()
    return this.#closed
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await this.close()
  }

  async #doClose(): Promise<void> {
    this.#closedError = new LeaseError(
      'ERR_LEASE_CLOSED',
      'this Leases instance was closed; create a new one with createLeases()',
    )
    for (const acquisition of [...this.#waiting.keys()]) acquisition.cancel(this.#closedError)
    await Promise.allSettled(this.#waiting.values())
    const unreleased: string[] = []
    const { clock } = this.#settings.environment
    await Promise.all(
      [...this.#active].map(async (lease) => {
        lease.end('closed')
        const releaseStarted = new LazyAbortController()
        void lease.releaseStarted.then(() => releaseStarted.abort())
        await sleep(clock, lease.deadline - clock.now(), { signal: releaseStarted, keepAlive: true })
        await lease.releaseOnce()
        if (lease.unconfirmed) unreleased.push(lease.key)
      }),
    )
    while (this.#background.size > 0) await Promise.all(this.#background)
    this.#drained = true
    this.#unsubscribeWarnings?.()
    const refCount = (storeRefCounts.get(this.#store) ?? 1) - 1
    storeRefCounts.set(this.#store, refCount)
    if (refCount === 0) await inRootContext(() => this.#store.close())
    if (unreleased.length > 0) throw unreleasedKeysError(unreleased)
  }

  async #acquire(
    name: string,
    overrides: AcquireOptions | undefined,
    mode: AcquireMode,
    keepAlive = false,
  ): Promise<ActiveLease> {
    const options = this.#optionsResolver.resolve(overrides, mode)
    const key = this.#resolveKey(name)
    options.signal?.throwIfAborted()
    const acquisition = new Acquisition(this.#store, options, key, this.#acquirer)
    const stop = options.signal && onAbort(options.signal, () => acquisition.cancel(options.signal?.reason))
    const acquired = acquisition.run()
    this.#waiting.set(acquisition, acquired)
    try {
      const { owner, grant } = await acquired
      // The acquisition may have been cancelled after the grant, but before this function resumed.
      if (acquisition.cancelled.aborted) {
        this.#retire(owner, options)
        throw acquisition.cancelled.reason
      }
      const active = new ActiveLease(this.#store, options, owner, grant, keepAlive, this.#registry)
      this.#active.add(active)
      this.#latestByKey.set(name, active)
      return active
    } finally {
      this.#waiting.delete(acquisition)
      stop?.()
    }
  }

  /** Marks the owner token as retired and releases it in the background. */
  #retire(owner: Owner, options: ResolvedAcquireOptions): void {
    owner.retired = true
    const { clock } = this.#settings.environment
    this.#registry.track(releaseWithRetry(this.#store, clock, owner, clock.now() + 2 * options.callTimeoutMs, options))
  }

  #resolveKey(name: string): Key {
    check.key(name)
    this.#assertOpen()
    return { namespace: this.#settings.namespace, name }
  }

  #assertOpen(): void {
    if (this.#closedError) throw this.#closedError
  }

  async #call<T>(action: string, operation: (call: CallContext) => Promise<T>): Promise<T> {
    const { environment, callTimeoutMs } = this.#settings
    const result = await callWithTimeout(environment.clock, callTimeoutMs, operation)
    if ('value' in result) return result.value
    throw result.error instanceof StoreUnsafeError ? result.error : unavailableError(this.#store, action, result.error)
  }
}

const asLease = (active: ActiveLease): Lease => new Lease(active)

function nullWhenHeld(error: unknown): null {
  if (error instanceof AcquireTimeoutError) return null
  throw error
}

/** Runs the work and releases the lease. Never reports success if the lease was lost meanwhile (invariant I13). */
async function runWithLease<T>(active: ActiveLease, work: Work<T>): Promise<T> {
  let result: T
  try {
    result = await work(new Lease(active))
  } catch (error) {
    attachReleaseError(error, await releaseAfterWork(active), active)
    throw error
  }
  const outcome = await releaseAfterWork(active)
  if (outcome === 'lost') throw lostWithResult(active.lost ?? active.missingError(), result)
  return result
}

/** The store's reply cannot change the result for a lease that is already lost, so the caller does not wait for it. */
function releaseAfterWork(active: ActiveLease): ReleaseResult | Promise<ReleaseResult> {
  active.checkExpiry()
  if (!active.lost) return active.releaseOnce()
  active.releaseInBackground()
  return 'lost'
}

/** Records a lost lease or failed release on the work's error, which the caller must receive unreplaced. */
function attachReleaseError(error: unknown, outcome: ReleaseResult, lease: ActiveLease): void {
  if (outcome === 'released' || typeof error !== 'object' || error === null || !Object.isExtensible(error)) return
  const releaseError =
    outcome === 'lost'
      ? (lease.lost ?? lease.missingError())
      : unconfirmedReleaseError(lease.key, lease.unconfirmed?.error)
  if (error === releaseError || 'releaseError' in error) return
  Object.defineProperty(error, 'releaseError', { value: releaseError, configurable: true, writable: true })
}
