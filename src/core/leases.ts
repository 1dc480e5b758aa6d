import { LeaseError } from '../errors.js'
import { inRootContext } from '../runtime/async-context.js'
import { sleep } from '../runtime/environment.js'
import type { Holding, Key, RevokeOutcome, Store } from '../store.js'
import { CallContext, LazyAbortController } from '../util/cancellation.js'
import * as check from '../util/validate.js'
import { Acquisition, type Refusal } from './acquisition.js'
import { ActiveLease } from './active-lease.js'
import { type AdoptOptions, adopt } from './adopt.js'
import type { Observe } from './events.js'
import { Lease } from './lease.js'
import { listUnsupportedError, overloadedError, unreleasedKeysError } from './messages.js'
import {
  type AcquireMode,
  type AcquireOptions,
  type LeasesOptions,
  OptionsResolver,
  resolveSettings,
  type Settings,
  type TryAcquireOptions,
} from './options.js'
import { Registry } from './registry.js'
import { runWithLease, type Work } from './run.js'
import { callStore } from './store-call.js'

const MAX_PENDING_ACQUISITIONS = 1_000_000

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
  readonly #registry: Registry<ActiveLease>
  readonly #unsubscribeWarnings: (() => void) | undefined
  #closedError: LeaseError | null = null
  #closed: Promise<void> | null = null

  /** Use {@link createLeases}. */
  constructor(store: Store, options: LeasesOptions) {
    this.#store = store
    this.#settings = resolveSettings(store, options, this.#observers)
    this.#optionsResolver = new OptionsResolver(store, this.#settings, options)
    this.#registry = new Registry(store, this.#settings.environment.clock)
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
  async tryAcquire(key: string, options?: TryAcquireOptions): Promise<Lease | null> {
    const result = await this.#acquire(key, options, 'try')
    return !(result instanceof ActiveLease) && result.isBusy ? null : new Lease(leaseOrThrow(result))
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
  async acquire(key: string, options?: AcquireOptions): Promise<Lease> {
    return new Lease(leaseOrThrow(await this.#acquire(key, options, 'wait')))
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
    return await runWithLease(leaseOrThrow(await this.#acquire(key, options, 'wait', true)), work as Work<T>)
  }

  /**
   * Takes over a lease from the token that `lease.detach()` returned. The lease keeps its fencing token and starts a
   * new TTL. A token can be adopted only once.
   * @throws {LeaseLostError} if the lease has expired, was revoked or was already adopted.
   * @example
   * ```ts
   * import { createLeases } from 'holdfast'
   * import { sqliteStore } from 'holdfast/sqlite'
   *
   * await using leases = createLeases(sqliteStore({ path: 'leases.db' }))
   * const token = await (await leases.acquire('export')).detach()
   * await using lease = await leases.adopt(token)
   * ```
   */
  async adopt(token: string, options: AdoptOptions = {}): Promise<Lease> {
    this.#assertOpen()
    const adoption = adopt(this.#registry, this.#optionsResolver, token, options)
    this.#registry.track(adoption)
    return new Lease(await adoption)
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
    return this.#registry.leases.toArray().flatMap((lease) => (lease.isHeld ? [lease.key] : []))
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
    for (const acquisition of this.#registry.acquisitions.toArray()) acquisition.cancel(this.#closedError)
    // An abort listener may call `close()` again, so `#closed` must be set first.
    await Promise.resolve()
    const unreleased: string[] = []
    const { clock } = this.#settings.environment
    await Promise.all(
      this.#registry.leases.toArray().map(async (lease) => {
        lease.end('closed')
        const releaseStarted = new LazyAbortController()
        void lease.releaseStarted.then(() => releaseStarted.abort())
        await sleep(clock, lease.deadline - clock.now(), { signal: releaseStarted, keepAlive: true })
        await lease.releaseOnce()
        if (lease.unconfirmed) unreleased.push(lease.key)
      }),
    )
    await this.#registry.close()
    this.#unsubscribeWarnings?.()
    const refCount = (storeRefCounts.get(this.#store) ?? 1) - 1
    storeRefCounts.set(this.#store, refCount)
    if (refCount === 0) await inRootContext(() => this.#store.close())
    if (unreleased.length > 0) throw unreleasedKeysError(unreleased)
  }

  /** Throws synchronously if the arguments are invalid. The promise never rejects. */
  #acquire(
    name: string,
    options: AcquireOptions | undefined,
    mode: AcquireMode,
    keepAlive = false,
  ): Promise<ActiveLease | Refusal> {
    const request = this.#optionsResolver.resolve(mode, options)
    const key = this.#resolveKey(name)
    request.signal?.throwIfAborted()
    if (this.#registry.acquisitions.size >= MAX_PENDING_ACQUISITIONS)
      throw overloadedError(name, MAX_PENDING_ACQUISITIONS)
    return new Promise((resolve) => new Acquisition(this.#registry, key, request, keepAlive, resolve).start())
  }

  #resolveKey(name: string): Key {
    check.key(name)
    this.#assertOpen()
    return { namespace: this.#settings.namespace, name }
  }

  #assertOpen(): void {
    if (this.#closedError) throw this.#closedError
  }

  #call<T>(action: string, send: (call: CallContext) => Promise<T>): Promise<T> {
    return callStore(this.#registry.dispatcher, { action, timeoutMs: this.#settings.callTimeoutMs, send })
  }
}

/** Returns the lease, or throws the error that explains the refusal. */
function leaseOrThrow(result: ActiveLease | Refusal): ActiveLease {
  if (result instanceof ActiveLease) return result
  throw result.toError()
}
