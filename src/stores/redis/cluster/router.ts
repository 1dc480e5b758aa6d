import { StoreError } from '../../../errors.js'
import { sleep } from '../../../runtime/environment.js'
import type { CallOptions, Cancellation, Watch } from '../../../store.js'
import { cancellationOf, unlessAborted } from '../../../util/cancellation.js'
import { BACKGROUND_CALL, type Connection, StaleConnectionError } from '../connection.js'
import type { ConnectionProvider, RetryCounts } from '../connection-manager.js'
import { isDemoted, serverErrorCode } from '../errors.js'
import type { Notifications, Subscriber, Subscription } from '../subscriber.js'
import type { ClusterNode, ClusterTopology } from './topology.js'

/** The maximum number of redirections in one call. */
const MAX_REDIRECTS = 5
/** While a slot is migrating (TRYAGAIN), a call retries this many times, `PAUSE_MS` apart. */
const MAX_PAUSES = 100
const PAUSE_MS = 10
/** These retries cover brief disagreement between nodes. A failover takes longer than a call can wait. */
const MAX_CLUSTER_DOWN_RETRIES = 3

/** Routes the requests for one slot to the node that serves it. */
export class SlotRouter implements ConnectionProvider {
  readonly #topology: ClusterTopology
  readonly #slot: number

  constructor(topology: ClusterTopology, slot: number) {
    this.#topology = topology
    this.#slot = slot
  }

  get usable(): Connection | null {
    this.#topology.refreshIfStale(this.#slot)
    return this.#topology.owner(this.#slot)?.connections.usable ?? null
  }

  async use(signal: Cancellation): Promise<Connection> {
    if (!this.#topology.owner(this.#slot)) await unlessAborted(this.#topology.refresh(), signal)
    const node = this.#owner()
    this.#topology.refreshIfStale(this.#slot)
    try {
      return await node.connections.use(signal)
    } catch (error) {
      if (signal.aborted) throw error
      // The node may have failed over, so fetch the slot map from the other nodes.
      await unlessAborted(this.#topology.refresh(node, true), signal).catch(() => {})
      const next = this.#owner()
      if (next === node) throw error
      return next.connections.use(signal)
    }
  }

  /** Retries only after errors that Redis returns before it executes a script. */
  async reroute(error: unknown, retries: RetryCounts, signal: Cancellation): Promise<Connection> {
    const canRetry = error instanceof StoreError && error.effect === 'none' && !signal.aborted
    if (!canRetry) throw error
    const code = serverErrorCode(error)
    if (code === 'TRYAGAIN' && retries.pauses++ < MAX_PAUSES) return this.#useAfter(PAUSE_MS, error, signal)
    if (retries.redirects++ >= MAX_REDIRECTS) throw error
    if (code === 'MOVED' || code === 'ASK') {
      const node = this.#topology.redirectTarget((error.cause as Error).message, this.#topology.owner(this.#slot))
      if (!node) throw error
      if (code === 'ASK') return node.asking.use(signal)
      this.#topology.setOwner(this.#slot, node)
      return this.use(signal)
    }
    if (error instanceof StaleConnectionError) return this.use(signal)
    if ((code !== 'CLUSTERDOWN' && !isDemoted(error)) || retries.redirects > MAX_CLUSTER_DOWN_RETRIES) throw error
    await unlessAborted(this.#topology.refresh(this.#topology.owner(this.#slot)), signal).catch(() => {})
    return this.#useAfter(PAUSE_MS, error, signal)
  }

  /** Does nothing: `ClusterStore` closes the shared connections. */
  close(): void {}

  async #useAfter(ms: number, error: unknown, signal: Cancellation): Promise<Connection> {
    await sleep(this.#topology.clock, ms, { signal, keepAlive: true })
    if (signal.aborted) throw error
    return this.use(signal)
  }

  #owner(): ClusterNode {
    const node = this.#topology.owner(this.#slot)
    if (node) return node
    throw new StoreError(
      `${this.#topology.location}: no node serves slot ${this.#slot}, which stores this lease. ` +
        'Run redis-cli --cluster check',
      'none',
    )
  }
}

/** A watch that moves to another node when its bucket does. */
class BucketWatch implements Watch {
  readonly subscription: Subscription
  readonly sinceAsked: boolean
  readonly #onHint: () => void
  readonly #onClose: (watch: BucketWatch) => void
  #inner: Watch | undefined
  #closed = false

  constructor(subscription: Subscription, onHint: () => void, onClose: (watch: BucketWatch) => void) {
    this.subscription = subscription
    this.sinceAsked = subscription.sinceAsked ?? false
    this.#onHint = onHint
    this.#onClose = onClose
  }

  async listenTo(subscriber: Subscriber, call: CallOptions): Promise<void> {
    this.#inner?.close()
    this.#inner = undefined
    const inner = await subscriber.listen(this.subscription, this.#onHint, call)
    if (this.#closed || this.#inner) return inner.close()
    this.#inner = inner
  }

  /** Subscribes on the new node, then wakes the waiter in case it missed a notification in between. */
  async moveTo(subscriber: Subscriber): Promise<void> {
    await this.listenTo(subscriber, BACKGROUND_CALL)
    if (!this.#closed) this.#onHint()
  }

  close(): void {
    this.#closed = true
    this.#inner?.close()
    this.#onClose(this)
  }
}

/**
 * Receives one bucket's notifications from the node that serves its slot. A slot move is detected by the next request
 * for the bucket, which comes soon because waiters also poll.
 */
export class BucketSubscriber implements Notifications {
  readonly #topology: ClusterTopology
  readonly #slot: number
  readonly #watches = new Set<BucketWatch>()
  #subscriber: Subscriber | undefined

  constructor(topology: ClusterTopology, slot: number) {
    this.#topology = topology
    this.#slot = slot
  }

  get broadcasts(): Subscriber {
    return this.#topology.subscriber
  }

  isSubscribed(channel: string): boolean {
    return this.#followOwner()?.isSubscribed(channel) ?? false
  }

  async listen(subscription: Subscription, onHint: () => void, call: CallOptions): Promise<Watch> {
    if (!this.#followOwner()) await unlessAborted(this.#topology.refresh(), cancellationOf(call))
    const subscriber = this.#followOwner()
    if (!subscriber)
      throw new StoreError(
        `${this.#topology.location}: could not subscribe: no node serves the slot of this lease`,
        'none',
      )
    const watch = new BucketWatch(subscription, onHint, (closed) => this.#watches.delete(closed))
    this.#watches.add(watch)
    try {
      await watch.listenTo(subscriber, call)
    } catch (error) {
      watch.close()
      throw error
    }
    return watch
  }

  dispatch(channel: string, message: string): void {
    this.#subscriber?.dispatch(channel, message)
  }

  resubscribe(channel: string): void {
    this.#subscriber?.resubscribe(channel)
  }

  /** Does nothing: `ClusterStore` closes the shared connections. */
  close(): void {}

  #forget(): void {
    this.#subscriber = undefined
  }

  #followOwner(): Subscriber | undefined {
    const subscriber = this.#topology.owner(this.#slot)?.subscriber
    if (subscriber === this.#subscriber || !subscriber) return this.#subscriber
    const before = this.#subscriber
    this.#subscriber = subscriber
    for (const watch of this.#watches) {
      // If the move fails, clear the subscriber so that the next request tries again.
      watch.moveTo(subscriber).catch(() => this.#subscriber === subscriber && this.#forget())
      before?.resubscribe(watch.subscription.channel)
    }
    return subscriber
  }
}
