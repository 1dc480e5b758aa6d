import type { ConnectionOptions } from 'node:tls'
import { type Clock, type Environment, sleep } from '../../runtime/environment.js'
import type { Cancellation } from '../../store.js'
import { type Address, formatAddress } from '../../util/address.js'
import { backoff } from '../../util/backoff.js'
import { cancelledError, unlessAborted } from '../../util/cancellation.js'
import { Connection } from './connection.js'
import { DisconnectedError, RefusedError } from './errors.js'
import { Lifetime } from './lifetime.js'
import { authenticate, closeSession, event, type Question, type Resumed, setWatches, XID } from './messages.js'
import { Outbox } from './outbox.js'
import { type Watched, Watches } from './watches.js'

export interface ClientOptions {
  readonly servers: readonly Address[]
  readonly tls: ConnectionOptions | null
  /** `user:password`, for the scheme `digest`. */
  readonly credentials: string | null
  /** The requested session timeout. The server may clamp it. */
  readonly timeoutMs: number
  readonly environment: Environment
  /** Called when the server has expired a session and deleted its ephemeral znodes. */
  readonly onExpired: (session: Session) => void
  /** Called after reconnecting within the same session. */
  readonly onResumed: () => void
}

/** A ZooKeeper session. It outlives its connections, and expires if the ensemble receives nothing for `timeoutMs`. */
export interface Session extends Resumed {
  readonly timeoutMs: number
  readonly lifetime: Lifetime
}

const NO_SESSION: Resumed = { sessionId: 0n, password: Buffer.alloc(16), lastZxid: 0n }
/** Handshake timeout: this fraction of the session timeout is divided among the servers, then clamped. */
const ANSWER = { part: 1 / 2, minMs: 500, maxMs: 3_000 }
const RETRY = { baseMs: 25, capMs: 1_000 }
/** A connection that ends sooner counts as a failed attempt to reconnect. */
const STABLE_MS = 1_000
/** Reconnecting in the background stops this long after the session timeout. The next call connects again. */
const RESUME_MS = 60_000
/** Size limit of one `setWatches` request. By default a server accepts messages up to 1 MiB. */
const WATCHES_BYTES = 128 * 1024
const nothing = () => {}

/** Maintains one session at a time with an ensemble, through any responsive server. */
export class Client {
  readonly #options: ClientOptions
  readonly #clock: Clock
  readonly #servers: readonly Address[]
  readonly #watches = new Watches()
  readonly #outbox = new Outbox((question) => this.#send(question))
  #next = 0
  #connection: Connection | null = null
  #session: Session | null = null
  #lastZxid = 0n
  #reaching: Promise<void> | null = null
  #patienceMs = Number.POSITIVE_INFINITY
  #isClosed = false
  /** The most recent connection, which may still be in its handshake. */
  #latest: Connection | null = null
  #connectedAt = 0
  #isResuming = false
  #outage: { readonly since: number; attempts: number } | null = null

  constructor(options: ClientOptions) {
    this.#options = options
    this.#clock = options.environment.clock
    this.#servers = shuffled(options.servers, () => options.environment.random.next())
  }

  /** The current session, or `null` before the first connection and after expiry. */
  get session(): Session | null {
    return this.#session
  }

  get isConnected(): boolean {
    return this.#connection?.isOpen ?? false
  }

  /** The current session if it is connected, so that requests can be sent immediately. */
  get usable(): Session | null {
    return this.isConnected ? this.#session : null
  }

  /** Lowers the time that a request may be pending before the client switches servers. Never raises it. */
  hurry(ms: number): void {
    if (ms >= this.#patienceMs) return
    this.#patienceMs = ms
    if (this.#connection) this.#connection.patienceMs = ms
  }

  /**
   * Connects if necessary, trying each server once.
   * @throws DisconnectedError with each server's failure.
   * @throws ServerError if the credentials are rejected.
   */
  async connected(signal: Cancellation): Promise<Session> {
    if (signal.aborted) throw cancelledError(signal)
    if (!this.isConnected) await unlessAborted(this.#reach(), signal)
    if (!this.#session) throw new DisconnectedError('the session has expired', false)
    return this.#session
  }

  /** Sends a request. Rejects with `ServerError` for an error response, or `DisconnectedError` if there is none. */
  ask<T>(question: Question<T>): Promise<T> {
    return this.#outbox.ask(question)
  }

  /**
   * Sends a request that sets a one-time watch on `path`. Returns the response and a function that removes the
   * listener. If the request fails, the listener is removed.
   */
  async watch<T>(question: Question<T>, kind: Watched, path: string, told: () => void): Promise<[T, () => void]> {
    const forget = this.#watches.add(kind, path, told)
    try {
      return [await this.ask(question), forget]
    } catch (error) {
      forget()
      throw error
    }
  }

  /** Closes the client, and also the session if a server is connected. */
  async close(withinMs: number): Promise<void> {
    if (this.#isClosed) return
    this.#isClosed = true
    const connection = this.#connection
    if (connection?.isOpen) {
      const closing = connection.ask(closeSession)
      const timer = this.#clock.timer(withinMs, () => connection.end('the store is closed'), { afterIo: true })
      await closing.catch(nothing)
      timer.cancel()
    }
    this.#latest?.end('the store is closed')
    this.#watches.clear()
  }

  async #send<T>(question: Question<T>): Promise<T> {
    const [connection, session] = [this.#connection, this.#session]
    if (!connection || !session) throw new DisconnectedError('not connected', false)
    const sentAt = this.#clock.now()
    const answer = await connection.ask(question)
    if (question.isAgreed) session.lifetime.agreed(sentAt)
    return answer
  }

  #reach(): Promise<void> {
    this.#reaching ??= this.#tryAll().finally(() => {
      this.#reaching = null
    })
    return this.#reaching
  }

  async #tryAll(): Promise<void> {
    const failures: string[] = []
    for (let i = 0; i < this.#servers.length; i++) {
      const server = this.#servers[this.#next] as Address
      try {
        // If the first attempt finds the session expired, the second starts a new one.
        if (await this.#connect(server)) return
        if (await this.#connect(server)) return
      } catch (error) {
        if (error instanceof RefusedError || this.#isClosed) throw error
        failures.push(`${formatAddress(server)}: ${(error as Error).message}`)
      }
      this.#next = (this.#next + 1) % this.#servers.length
    }
    throw new DisconnectedError(failures.join('; '), false)
  }

  /** Connects to one server. Returns `false` if it reports that the session has expired. */
  async #connect(server: Address): Promise<boolean> {
    if (this.#isClosed) throw new DisconnectedError('the store is closed', false)
    const { timeoutMs: wantedMs, tls } = this.#options
    const previous = this.#session
    const connection: Connection = new Connection(this.#clock, server, tls, {
      told: (from) => {
        const { kind, path } = event(from)
        this.#watches.tell(kind, path)
      },
      seen: (zxid) => {
        if (zxid > this.#lastZxid) this.#lastZxid = zxid
      },
      sent: () => this.#connection === connection && this.#session?.lifetime.sent(this.#clock.now()),
      ended: () => this.#ended(connection),
    })
    this.#latest = connection
    const sentAt = this.#clock.now()
    const handshakeMs = ((previous?.timeoutMs ?? wantedMs) * ANSWER.part) / this.#servers.length
    const resumed = previous ? { ...previous, lastZxid: this.#lastZxid } : NO_SESSION
    const answer = await connection.greet(resumed, wantedMs, Math.min(Math.max(handshakeMs, ANSWER.minMs), ANSWER.maxMs))
    if (answer.timeoutMs <= 0) {
      connection.end('the session has expired')
      this.#expire()
      return false
    }
    const { sessionId, password, timeoutMs } = answer
    previous?.lifetime.resumed(sentAt)
    this.#session = previous ?? {
      sessionId,
      password,
      timeoutMs,
      lastZxid: 0n,
      lifetime: new Lifetime(timeoutMs, sentAt),
    }
    connection.patienceMs = this.#patienceMs
    this.#connection = connection
    this.#connectedAt = this.#clock.now()
    await this.#introduce(connection)
    if (this.#isClosed) connection.end('the store is closed')
    else if (previous) this.#options.onResumed()
    return true
  }

  /** Sends the credentials and active watches. Both are per connection, not per session. */
  async #introduce(connection: Connection): Promise<void> {
    const { credentials } = this.#options
const responses: Promise<void>[] = []
const send = (xid: number, question: Question<void>) => {
const answer = connection.ask(question, xid)
answer.catch(nothing)
responses.push(answer)
}
if (credentials !== null) send(XID.auth, authenticate('digest', credentials))
    for (const paths of this.#watches.paths(WATCHES_BYTES)) {
send(XID.setWatches, setWatches(this.#lastZxid, paths))
await responses.at(-1)
}
await Promise.all(responses)
  }

  #ended(connection: Connection): void {
    if (this.#connection !== connection) return
    this.#connection = null
    // Whatever the cause, a different server is more likely to respond.
    this.#next = (this.#next + 1) % this.#servers.length
    if (this.#clock.now() - this.#connectedAt >= STABLE_MS) this.#outage = null
    if (!this.#isResuming) void this.#resume()
  }

  /** Reconnects in the background, so that the session and its znodes survive even if no call is made. */
  async #resume(): Promise<void> {
    this.#isResuming = true
    const { random } = this.#options.environment
    while (this.#session && !this.#isClosed && !this.isConnected) {
      this.#outage ??= { since: this.#clock.now(), attempts: 0 }
      if (this.#clock.now() - this.#outage.since > this.#session.timeoutMs + RESUME_MS) break
      // The pause does not keep the process alive, so a finished program exits here instead of reconnecting.
      const attempts = this.#outage.attempts++
      await sleep(this.#clock, attempts === 0 ? 0 : backoff(attempts, random.next(), RETRY))
      if (!this.isConnected) await this.#reach().catch(nothing)
    }
    this.#isResuming = false
  }

  #expire(): void {
    const session = this.#session
    this.#session = null
    this.#watches.clear()
    if (session) this.#options.onExpired(session)
  }
}

/** Returns a shuffled copy, so that identically configured clients spread over the servers. */
function shuffled<T>(items: readonly T[], random: () => number): T[] {
  const left = [...items]
  return items.map(() => left.splice(Math.floor(random() * left.length), 1)[0] as T)
}
