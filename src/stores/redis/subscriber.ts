import type { Timer } from '../../runtime/environment.js'
import type { CallOptions, Watch } from '../../store.js'
import { backoff } from '../../util/backoff.js'
import { BoundedMap } from '../../util/bounded-map.js'
import { cancellationOf, cancelledError, unlessAborted } from '../../util/cancellation.js'
import { formatMs } from '../../util/message-style.js'
import { closedError } from '../shared/outcomes.js'
import { Connection } from './connection.js'
import type { RedisClient } from './drivers/driver.js'
import type { Settings } from './options.js'

const SUBSCRIBE_TIMEOUT_MS = 2_000
const REOPEN_MS = { baseMs: 50, capMs: 2_000 }
/** Only a connection that lasts this long resets the backoff: a proxy may accept connections and then drop them. */
const STABLE_MS = 1_000
/** This many channels stay subscribed without listeners, so that a repeated wait needs no new subscription. */
const MAX_IDLE_CHANNELS = 64

/** This many messages without a listener are kept, because a notification can overtake the acquire reply. */
const MAX_EARLY_MESSAGES = 256

export interface Subscription {
  readonly channel: string
  readonly message: string
  /** Whether the channel was already subscribed when the last acquire request was sent. Default `false`. */
  readonly sinceAsked?: boolean
}

/** The listeners of one channel, by the payload that they wait for. */
interface Channel {
  readonly listeners: Map<string, Listener | readonly Listener[]>
  onEmpty(): void
}

/** A single listener is stored without an array, which would double its size. */
function listenersFor(channel: Channel | undefined, message: string): readonly Listener[] {
  const found = channel?.listeners.get(message) ?? []
  return found instanceof Listener ? [found] : found
}

/** One watch. Every held lease has one, so it is kept small. */
export class Listener implements Watch {
  readonly sinceAsked: boolean
  readonly #channel: Channel
  readonly #message: string
  #onHint: (() => void) | undefined

  constructor(channel: Channel, { message, sinceAsked = false }: Subscription, onHint: () => void) {
    this.sinceAsked = sinceAsked
    this.#channel = channel
    this.#message = message
    this.#onHint = onHint
    channel.listeners.set(message, channel.listeners.has(message) ? [...listenersFor(channel, message), this] : this)
  }

  hint(): void {
    this.#onHint?.()
  }

  close(): void {
    if (!this.#onHint) return
    this.#onHint = undefined
    const { listeners, onEmpty } = this.#channel
    const others = listenersFor(this.#channel, this.#message).filter((listener) => listener !== this)
    if (others.length > 0) listeners.set(this.#message, others)
    else listeners.delete(this.#message)
    if (listeners.size === 0) onEmpty()
  }
}

/** The notification interface that a single server and a Cluster bucket have in common. */
export interface Notifications extends Pick<Subscriber, 'isSubscribed' | 'dispatch' | 'resubscribe' | 'close'> {
  /** Receives the messages that a Cluster sends to all nodes. */
  readonly broadcasts: Subscriber
  listen(subscription: Subscription, onHint: () => void, call: CallOptions): Promise<Watch>
}

/**
 * Receives Pub/Sub notifications on one dedicated connection. A failure here only slows waiters down and never affects
 * mutual exclusion. After reconnecting, all listeners are woken in case they missed a message.
 */
export class Subscriber {
  readonly broadcasts: Subscriber = this
  readonly #client: RedisClient
  readonly #settings: Settings
  /** The channels that have listeners. */
  readonly #channels = new Map<string, Channel>()
  readonly #earlyMessages = new BoundedMap<string, true>(MAX_EARLY_MESSAGES)
  readonly #subscriptions = new Map<string, Promise<unknown>>()
  /** Channels whose subscription the server has confirmed, with the time of that or of their last message. */
  readonly #confirmed = new Map<string, number>()
  /** Subscribed channels without listeners, oldest first. */
  readonly #idle = new Set<string>()
  /** Pending UNSUBSCRIBE commands. Until one completes, a driver may drop a new SUBSCRIBE as redundant. */
  readonly #unsubscribing = new Map<string, Promise<unknown>>()
  #connection: Connection | null = null
  #opening: Promise<Connection> | null = null
  #reopen: Timer | undefined
  #failures = 0
  #stableAt = Number.POSITIVE_INFINITY
  #closed = false

  constructor(client: RedisClient, settings: Settings) {
    this.#client = client
    this.#settings = settings
  }

  isSubscribed(channel: string): boolean {
    return this.#confirmed.has(channel)
  }

  /** Returns the time since which the channel has been subscribed without receiving a message. */
  silentSince(channel: string): number {
    return this.#confirmed.get(channel) ?? Number.POSITIVE_INFINITY
  }

  /** Calls `onHint` for each matching message. Resolves once the channel is subscribed. */
  listen(subscription: Subscription, onHint: () => void, call: CallOptions): Promise<Listener> {
    const { channel, message } = subscription
    if (this.#closed) return Promise.reject(closedError(this.#client.location))
    const signal = cancellationOf(call)
    if (signal.aborted) return Promise.reject(cancelledError(signal))
    const watch = new Listener(this.#channels.get(channel) ?? this.#addChannel(channel), subscription, onHint)
    if (this.#earlyMessages.size > 0 && this.#earlyMessages.delete(`${channel} ${message}`)) queueMicrotask(onHint)
    this.#idle.delete(channel)
    if (this.#confirmed.has(channel)) return Promise.resolve(watch)
    return unlessAborted(this.#ensureSubscribed(channel), signal).then(
      () => watch,
      (error) => {
        watch.close()
        throw error
      },
    )
  }

  /**
   * Reconnects after a missed notification. The server may have dropped the subscription, as it does when a slot moves,
   * or the connection may lead to a former master.
   */
  resubscribe(channel: string): void {
    if (this.#confirmed.has(channel)) this.#connection?.end(new Error('reconnecting after a missed notification'))
  }

  close(): void {
    this.#closed = true
    this.#reopen?.cancel()
    this.#connection?.end(new Error('the store is closed'))
    for (const listener of this.#allListeners()) listener.close()
  }

  #addChannel(name: string): Channel {
    const onEmpty = () => {
      this.#channels.delete(name)
      this.#markIdle(name)
    }
    const channel = { listeners: new Map(), onEmpty }
    this.#channels.set(name, channel)
    return channel
  }

  #allListeners(): Listener[] {
    return [...this.#channels.values()].flatMap(({ listeners }) => [...listeners.values()].flat())
  }

  #markActive(channel: string): void {
    this.#confirmed.set(channel, this.#settings.environment.clock.now())
  }

  #ensureSubscribed(channel: string): Promise<unknown> {
    const existing = this.#subscriptions.get(channel)
    if (existing) return existing
    const subscribing = this.#use().then((connection) => this.#subscribe(connection, channel))
    this.#subscriptions.set(channel, subscribing)
    subscribing.then(
      () => this.#subscriptions.get(channel) === subscribing && this.#markActive(channel),
      () => this.#subscriptions.get(channel) === subscribing && this.#subscriptions.delete(channel),
    )
    return subscribing
  }

  async #subscribe(connection: Connection, channel: string): Promise<unknown> {
    await this.#unsubscribing.get(channel)
    // This may be the last command on the connection, so it needs its own timeout to detect a stall.
    const timer = this.#settings.environment.clock.timer(
      SUBSCRIBE_TIMEOUT_MS,
      () => connection.end(new Error(`no response within ${formatMs(SUBSCRIBE_TIMEOUT_MS)}`)),
      { afterIo: true },
    )
    return connection.subscribe(channel, SUBSCRIBE_TIMEOUT_MS).finally(() => timer.cancel())
  }

  #use(): Promise<Connection> {
    // A connection reports `usable` before it is ready, so check `#opening` first.
    if (!this.#opening && this.#connection?.usable) return Promise.resolve(this.#connection)
    this.#opening ??= this.#open().finally(() => {
      this.#opening = null
    })
    return this.#opening
  }

  async #open(): Promise<Connection> {
    this.#connection?.end(new Error('the connection stalled and was replaced'))
    const ended = () => this.#connection === connection && this.#onDisconnect()
    const connection: Connection = new Connection(this.#client, this.#settings, ended, (channel, text) =>
      this.dispatch(channel, text),
    )
    this.#connection = connection
    const { connectTimeoutMs, environment } = this.#settings
    const timer = environment.clock.timer(
      connectTimeoutMs,
      () =>
        connection.end(new Error(`timed out: could not connect and authenticate within ${formatMs(connectTimeoutMs)}`)),
      { afterIo: true },
    )
    await connection.ready().finally(() => timer.cancel())
    this.#stableAt = environment.clock.now() + STABLE_MS
    return connection
  }

  /** Delivers a message to its listeners or, if there are none, keeps it for one that registers shortly. */
  dispatch(channel: string, message: string): void {
    const group = listenersFor(this.#channels.get(channel), message)
    for (const listener of group) listener.hint()
    if (this.#confirmed.has(channel)) this.#markActive(channel)
    if (group.length > 0) return
    this.#earlyMessages.set(`${channel} ${message}`, true)
  }

  /** Clears the subscriptions, and schedules a reconnect if any listeners remain. */
  #onDisconnect(): void {
    this.#connection = null
    this.#subscriptions.clear()
    this.#confirmed.clear()
    this.#idle.clear()
    const { clock, random } = this.#settings.environment
    if (clock.now() >= this.#stableAt) this.#failures = 0
    this.#stableAt = Number.POSITIVE_INFINITY
    if (this.#closed || this.#channels.size === 0) return
    const ms = backoff(this.#failures++, random.next(), REOPEN_MS)
    this.#reopen?.cancel()
    this.#reopen = clock.timer(ms, () => void this.#resume())
  }

  async #resume(): Promise<void> {
    try {
      await Promise.all([...this.#channels.keys()].map((channel) => this.#ensureSubscribed(channel)))
    } catch {
      // If the connection closed again, `#onDisconnect` has scheduled the next attempt.
      return
    }
    for (const listener of this.#allListeners()) listener.hint()
  }

  #markIdle(channel: string): void {
    if (!this.#subscriptions.has(channel)) return
    this.#idle.add(channel)
    if (this.#idle.size <= MAX_IDLE_CHANNELS) return
    const [oldest = ''] = this.#idle
    const existing = this.#subscriptions.get(oldest)
    this.#idle.delete(oldest)
    this.#subscriptions.delete(oldest)
    this.#confirmed.delete(oldest)
    const unsubscribing = Promise.resolve(existing)
      .then(() => this.#connection?.unsubscribe(oldest, SUBSCRIBE_TIMEOUT_MS))
      .catch(() => {})
      .finally(() => this.#unsubscribing.get(oldest) === unsubscribing && this.#unsubscribing.delete(oldest))
    this.#unsubscribing.set(oldest, unsubscribing)
  }
}
