import { StoreError } from '../../errors.js'
import type { Timer } from '../../runtime/environment.js'
import type { CallOptions, Watch } from '../../store.js'
import { backoff } from '../../util/backoff.js'
import { cancellationOf, cancelledError, unlessAborted } from '../../util/cancellation.js'
import { formatMs } from '../../util/message-style.js'
import type { RedisClient } from './client.js'
import { Connection } from './connection.js'
import type { Settings } from './options.js'

const PATIENCE_MS = 2_000
const REOPEN_MS = { baseMs: 50, capMs: 2_000 }
/** Only a connection that lasts this long resets the backoff: a proxy may accept connections and then drop them. */
const STABLE_MS = 1_000
/** Channels that stay subscribed after their last listener has left: who waits again soon finds them open. */
const MAX_IDLE = 64

/** What was heard before anybody listened for it: the answer that says what to listen for may be the slower one. */
const MAX_EARLY = 256

export interface Ear {
  readonly channel: string
  readonly message: string
  /** What is told there was heard when the ref was last asked for. Default `false`. */
  readonly sinceAsked?: boolean
}

/** One watch. An object of its own, so that two with one callback are two. */
class Listening implements Watch {
  readonly hint: () => void
  readonly sinceAsked: boolean
  readonly #group: Set<Listening>
  readonly #onLast: () => void

  constructor(hint: () => void, sinceAsked: boolean, group: Set<Listening>, onLast: () => void) {
    this.hint = hint
    this.sinceAsked = sinceAsked
    this.#group = group
    this.#onLast = onLast
    group.add(this)
  }

  close(): void {
    if (this.#group.delete(this) && this.#group.size === 0) this.#onLast()
  }
}

/** Where a store listens. */
export type Ears = Pick<Hints, 'hears' | 'listen' | 'tell' | 'doubt' | 'close'>

/**
 * Notifications, on one connection of their own for the whole process. They are speed, never correctness: whatever goes wrong
 * here makes waiting slower. Who listened while the connection was down may have missed one, and is hinted.
 */
export class Hints {
  readonly #client: RedisClient
  readonly #settings: Settings
  /** By channel, and there by the message that is meant for them. */
  readonly #listeners = new Map<string, Map<string, Set<Listening>>>()
  readonly #early = new Set<string>()
  readonly #armed = new Map<string, Promise<unknown>>()
  /** Those of them that are subscribed by now. */
  readonly #standing = new Set<string>()
  /** Armed, with no listener. In the order in which they fell idle. */
  readonly #idle = new Set<string>()
  /** On their way out: a library may take the subscription that follows for one that still stands. */
  readonly #leaving = new Map<string, Promise<unknown>>()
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

  /** What is told on the channel now is heard. */
  hears(channel: string): boolean {
    return this.#standing.has(channel)
  }

  /** Resolves once armed. Hints at each such message on the channel. */
  listen({ channel, message, sinceAsked }: Ear, onHint: () => void, call: CallOptions): Promise<Watch> {
    if (this.#closed) return Promise.reject(new StoreError(`${this.#client.place}: the store is closed`, 'none'))
    const signal = cancellationOf(call)
    if (signal.aborted) return Promise.reject(cancelledError(signal))
    const messages = entry(this.#listeners, channel, () => new Map<string, Set<Listening>>())
    const watch = new Listening(
      onHint,
      sinceAsked ?? false,
      entry(messages, message, () => new Set<Listening>()),
      () => {
        messages.delete(message)
        if (messages.size > 0) return
        this.#listeners.delete(channel)
        this.#leaveOpen(channel)
      },
    )
    if (this.#early.delete(`${channel} ${message}`)) queueMicrotask(onHint)
    this.#idle.delete(channel)
    if (this.#standing.has(channel)) return Promise.resolve(watch)
    return unlessAborted(this.#arm(channel), signal).then(
      () => watch,
      (error) => {
        watch.close()
        throw error
      },
    )
  }

  /**
   * What was told there went unheard. A server may have forgotten who listens, as it does when a slot of a cluster moves, or this may be a
   * server that was replaced and does not know it: listens anew, by another connection.
   */
  doubt(channel: string): void {
    if (this.#standing.has(channel)) this.#connection?.end(new Error('what was told there went unheard'))
  }

  close(): void {
    this.#closed = true
    this.#reopen?.cancel()
    this.#listeners.clear()
    this.#connection?.end(new Error('the store was closed'))
  }

  #arm(channel: string): Promise<unknown> {
    const armed = this.#armed.get(channel)
    if (armed) return armed
    const arming = this.#use().then((connection) => this.#subscribe(connection, channel))
    this.#armed.set(channel, arming)
    arming.then(
      () => this.#armed.get(channel) === arming && this.#standing.add(channel),
      () => this.#armed.get(channel) === arming && this.#armed.delete(channel),
    )
    return arming
  }

  async #subscribe(connection: Connection, channel: string): Promise<unknown> {
    await this.#leaving.get(channel)
    // Nothing else may ever be asked here that would notice the silence.
    const timer = this.#settings.environment.clock.timer(
      PATIENCE_MS,
      () => connection.end(new Error(`no answer within ${formatMs(PATIENCE_MS)}`)),
      { afterIo: true },
    )
    return connection.subscribe(channel, PATIENCE_MS).finally(() => timer.cancel())
  }

  #use(): Promise<Connection> {
    // Until it is ready, the connection that is being opened looks usable.
    if (!this.#opening && this.#connection?.usable) return Promise.resolve(this.#connection)
    this.#opening ??= this.#open().finally(() => {
      this.#opening = null
    })
    return this.#opening
  }

  async #open(): Promise<Connection> {
    this.#connection?.end(new Error('it did not answer'))
    const ended = () => this.#connection === connection && this.#lost()
    const connection: Connection = new Connection(
      this.#client,
      this.#settings.environment.clock,
      ended,
      (channel, text) => this.tell(channel, text),
    )
    this.#connection = connection
    const { connectTimeoutMs, environment } = this.#settings
    const timer = environment.clock.timer(
      connectTimeoutMs,
      () => connection.end(new Error(`not connected and logged in within ${formatMs(connectTimeoutMs)}`)),
      { afterIo: true },
    )
    await connection.ready().finally(() => timer.cancel())
    this.#stableAt = environment.clock.now() + STABLE_MS
    return connection
  }

  /** Hints at what was told on the channel: who listens for it here, or will in a moment. */
  tell(channel: string, message: string): void {
    const group = this.#listeners.get(channel)?.get(message)
    for (const { hint } of group ?? []) hint()
    if (group) return
    if (this.#early.size >= MAX_EARLY) this.#early.delete(this.#early.keys().next().value as string)
    this.#early.add(`${channel} ${message}`)
  }

  /** What was subscribed is not any more: again, for those who still listen. */
  #lost(): void {
    this.#connection = null
    this.#armed.clear()
    this.#standing.clear()
    this.#idle.clear()
    const { clock, random } = this.#settings.environment
    if (clock.now() >= this.#stableAt) this.#failures = 0
    this.#stableAt = Number.POSITIVE_INFINITY
    if (this.#closed || this.#listeners.size === 0) return
    const ms = backoff(this.#failures++, random.next(), REOPEN_MS)
    this.#reopen?.cancel()
    this.#reopen = clock.timer(ms, () => void this.#resume())
  }

  async #resume(): Promise<void> {
    try {
      await Promise.all([...this.#listeners.keys()].map((channel) => this.#arm(channel)))
    } catch {
      // It ended again, and is tried again.
      return
    }
    const groups = [...this.#listeners.values()].flatMap((messages) => [...messages.values()])
    for (const { hint } of groups.flatMap((group) => [...group])) hint()
  }

  #leaveOpen(channel: string): void {
    if (!this.#armed.has(channel)) return
    this.#idle.add(channel)
    if (this.#idle.size <= MAX_IDLE) return
    const [oldest = ''] = this.#idle
    const armed = this.#armed.get(oldest)
    this.#idle.delete(oldest)
    this.#armed.delete(oldest)
    this.#standing.delete(oldest)
    const leaving = Promise.resolve(armed)
      .then(() => this.#connection?.unsubscribe(oldest, PATIENCE_MS))
      .catch(() => {})
      .finally(() => this.#leaving.get(oldest) === leaving && this.#leaving.delete(oldest))
    this.#leaving.set(oldest, leaving)
  }
}

function entry<K, V>(map: Map<K, V>, key: K, make: () => V): V {
  const known = map.get(key)
  if (known !== undefined) return known
  const made = make()
  map.set(key, made)
  return made
}
