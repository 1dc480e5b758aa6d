import type { Clock } from '../runtime/environment.js'
import type { Adoption, Claim, Store } from '../store.js'
import { DEFAULT_TUNING } from '../util/default-tuning.js'
import { LinkedList } from '../util/linked-list.js'
import { TimerBatches } from '../util/timer-batches.js'
import type { Owner } from './attempt.js'
import { deadlineOf, type Validity } from './deadline.js'
import { type Dispatcher, dispatcherFor } from './dispatcher.js'
import { FenceMonitor } from './fence-monitor.js'
import { LocalKey } from './local-key.js'
import type { ResolvedAcquireOptions } from './options.js'
import { Release } from './release.js'
import type { Renewer, RenewerArguments } from './renewer.js'
import type { LeaseTracer } from './tracing.js'
import { type LeaseMonitor, TtlMonitor } from './ttl-monitor.js'

/** Renews leases somewhere other than on this event loop, always or while it is blocked. */
export interface RemoteHeartbeat {
  readonly monitor: LeaseMonitor
  /** Without a result, the lease is renewed only on the event loop. */
  createRenewer?(...args: RenewerArguments): Renewer | undefined
  /** Precedes a request. If the event loop is blocked when the grant arrives, the grant is renewed until it is read. */
  expectGrant?(request: Claim | Adoption, options: ResolvedAcquireOptions): void
  /** Returns the deadline of the grant after those renewals. It is in the past if they found the lease lost. */
  deadlineOf?(owner: string, granted: number): number
}

/** The stores whose leases have a remote heartbeat. */
export const remoteHeartbeats = new WeakMap<Store, RemoteHeartbeat>()

/** The state that the acquisitions and leases of one `Leases` instance share. `L` is the type of a lease. */
export class Registry<L> {
  readonly dispatcher: Dispatcher
  readonly acquisitions = new LinkedList<{ cancel(reason: unknown): void }>()
  /** Adoptions in progress. The store may already have consumed their tokens, so a drain waits for them. */
  readonly adoptions = new LinkedList<{ cancel(reason: unknown): void; readonly ended: Promise<L | undefined> }>()
  readonly leases = new LinkedList<L>()
  /** The timers of leases that keep the process running, and of those that do not. */
  readonly keepAliveTimers: TimerBatches
  readonly backgroundTimers: TimerBatches
  /** Whether the store has ever responded to an acquisition. If so, waiters keep retrying during an outage. */
  storeHasResponded = false
  /** Whether `inspect()` has succeeded. That proves the address, but not that the store is safe. */
  storeWasReached = false
  /** Whether `check()` has succeeded. If so, waiters with a time limit keep retrying during an outage. */
  storePassedCheck = false
  lastGrantAt = Number.NEGATIVE_INFINITY
  readonly remoteHeartbeat: RemoteHeartbeat | undefined
  readonly ttlMonitor: LeaseMonitor
  readonly fenceMonitor = new FenceMonitor()
  tracer: LeaseTracer | undefined
  readonly #maxWaitersPerKey: number
  readonly #keys = new Map<string, LocalKey>()
  /** Whether the release of a retired token is confirmed. An `Owner` is sent to threads, so it can hold no promise. */
  readonly releases = new WeakMap<Owner, Promise<boolean>>()
  readonly #background = new Set<Promise<unknown>>()
  #isClosed = false

  constructor(store: Store, clock: Clock) {
    this.dispatcher = dispatcherFor(store, clock)
    this.keepAliveTimers = new TimerBatches(clock, { prompt: true, keepAlive: true })
    this.backgroundTimers = new TimerBatches(clock, { prompt: true })
    this.remoteHeartbeat = remoteHeartbeats.get(store)
    this.ttlMonitor = this.remoteHeartbeat?.monitor ?? new TtlMonitor(store)
    this.#maxWaitersPerKey = store.tuning?.maxWaitersPerKey ?? DEFAULT_TUNING.maxWaitersPerKey
  }

  /** True once `close()` no longer waits for anything. */
  get isClosed(): boolean {
    return this.#isClosed
  }

  /** Returns the key's state, which is kept until the caller passes it to `unreference`. */
  reference(name: string): LocalKey {
    let key = this.#keys.get(name)
    if (!key) {
      key = new LocalKey(name, this.#maxWaitersPerKey)
      this.#keys.set(name, key)
    }
    key.references++
    return key
  }

  unreference(key: LocalKey): void {
    if (--key.references === 0) this.#keys.delete(key.name)
  }

  /** Returns the deadline of a grant that has just been read. */
  deadlineOf({ owner }: Owner, sentAt: number, ttlMs: number, validity: Validity): number {
    const deadline = deadlineOf(sentAt, ttlMs, validity)
    return this.remoteHeartbeat?.deadlineOf?.(owner, deadline) ?? deadline
  }

  /** Marks the owner token as retired and releases it in the background. */
  retire(owner: Owner, callTimeoutMs: number): void {
    owner.retired = true
    const now = this.dispatcher.clock.now()
    const release = new Release(this.dispatcher, owner, callTimeoutMs, now, now, ({ kind }) => kind !== 'unknown')
    this.releases.set(owner, release.done)
    // The store is probably closed too, and retries would keep the process running.
    release.mayRetry = !this.#isClosed
    release.submit(now)
    this.track(release.done)
  }

  /** Makes `close()` wait until `work` has settled. */
  track(work: Promise<unknown>): void {
    const forget = () => this.#background.delete(work)
    this.#background.add(work)
    work.then(forget, forget)
  }

  async close(): Promise<void> {
    while (this.#background.size > 0) await Promise.allSettled(this.#background)
    this.#isClosed = true
  }
}
