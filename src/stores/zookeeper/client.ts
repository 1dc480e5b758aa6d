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
  /** What is asked for. The server has bounds of its own. */
  readonly timeoutMs: number
  readonly environment: Environment
  /** The server has ended a session, and everything that went with it. */
  readonly onExpired: (session: Session) => void
  /** Connected anew, in the same session. */
  readonly onResumed: () => void
}

/** What goes on through any number of connections, until the server hears nothing for too long. */
export interface Session extends Resumed {
  readonly timeoutMs: number
  readonly lifetime: Lifetime
}

const NO_SESSION: Resumed = { sessionId: 0n, password: Buffer.alloc(16), lastZxid: 0n }
/** For one server to answer, as a part of the time-out that all of them share. */
const ANSWER = { part: 1 / 2, minMs: 500, maxMs: 3_000 }
const RETRY = { baseMs: 25, capMs: 1_000 }
/** A connection that ends sooner counts as a failed attempt to reconnect. */
const STABLE_MS = 1_000
/** Reconnecting in the background stops this long after the session timeout. The next call connects again. */
const RESUME_MS = 60_000
/** A server takes a message of 1 MiB, unless told otherwise. */
const WATCHES_BYTES = 128 * 1024
const nothing = () => {}

/** One session at a time with an ensemble of servers, on whichever of them answers. */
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

  /** `null` before the first, and when the last one has ended. */
  get session(): Session | null {
    return this.#session
  }

  get isConnected(): boolean {
    return this.#connection?.isOpen ?? false
  }

  /** Where nothing needs to be waited for. */
  get usable(): Session | null {
    return this.isConnected ? this.#session : null
  }

  /** Who does not answer for so long is left for another server. The shortest counts. */
  hurry(ms: number): void {
    if (ms >= this.#patienceMs) return
    this.#patienceMs = ms
    if (this.#connection) this.#connection.patienceMs = ms
  }

  /** Tries every server once. @throws DisconnectedError that names each with its reason, RefusedError for credentials that no server takes. */
  async connected(signal: Cancellation): Promise<Session> {
    if (signal.aborted) throw cancelledError(signal)
    if (!this.isConnected) await unlessAborted(this.#reach(), signal)
    if (!this.#session) throw new DisconnectedError('the session has ended', false)
    return this.#session
  }

  /** @throws RefusedError for the server's no, DisconnectedError where no answer came. */
  ask<T>(question: Question<T>): Promise<T> {
    return this.#outbox.ask(question)
  }

  /** Asks with a watch on `path`. `told` is called once, when it has changed; not where the answer is an error. */
  async watch<T>(question: Question<T>, kind: Watched, path: string, told: () => void): Promise<[T, () => void]> {
    const forget = this.#watches.add(kind, path, told)
    try {
      return [await this.ask(question), forget]
    } catch (error) {
      forget()
      throw error
    }
  }

  /** Ends the session at the server too, where it can be reached. */
  async close(withinMs: number): Promise<void> {
    if (this.#isClosed) return
    this.#isClosed = true
    const connection = this.#connection
    if (connection?.isOpen) {
      const bye = connection.ask(closeSession)
      const timer = this.#clock.timer(withinMs, () => connection.end('closed'), { afterIo: true })
      await bye.catch(nothing)
      timer.cancel()
    }
    this.#latest?.end('closed')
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
        // A session that has ended is followed by a new one.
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

  /** False where the server says that the session has ended. */
  async #connect(server: Address): Promise<boolean> {
    if (this.#isClosed) throw new DisconnectedError('closed', false)
    const { timeoutMs: wantedMs, tls } = this.#options
    const before = this.#session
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
    const share = ((before?.timeoutMs ?? wantedMs) * ANSWER.part) / this.#servers.length
    const resumed = before ? { ...before, lastZxid: this.#lastZxid } : NO_SESSION
    const answer = await connection.greet(resumed, wantedMs, Math.min(Math.max(share, ANSWER.minMs), ANSWER.maxMs))
    if (answer.timeoutMs <= 0) {
      connection.end('the session has ended')
      this.#expire()
      return false
    }
    const { sessionId, password, timeoutMs } = answer
    before?.lifetime.resumed(sentAt)
    this.#session = before ?? {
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
    if (this.#isClosed) connection.end('closed')
    else if (before) this.#options.onResumed()
    return true
  }

  /** Who we are, and what we want to hear of: every connection has to be told. */
  async #introduce(connection: Connection): Promise<void> {
    const { credentials } = this.#options
    const told: Promise<void>[] = []
    const tell = (xid: number, question: Question<void>) => {
      const answer = connection.ask(question, xid)
      answer.catch(nothing)
      told.push(answer)
    }
    if (credentials !== null) tell(XID.auth, authenticate('digest', credentials))
    for (const paths of this.#watches.paths(WATCHES_BYTES)) {
      tell(XID.setWatches, setWatches(this.#lastZxid, paths))
      await told.at(-1)
    }
    await Promise.all(told)
  }

  #ended(connection: Connection): void {
    if (this.#connection !== connection) return
    this.#connection = null
    // Whatever has ended it, another server is more likely to answer.
    this.#next = (this.#next + 1) % this.#servers.length
    if (this.#clock.now() - this.#connectedAt >= STABLE_MS) this.#outage = null
    if (!this.#isResuming) void this.#resume()
  }

  /** The session goes on at the server, and with it all that it carries: nobody needs to ask for that. */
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

/** So that the clients of one configuration do not all meet at the first server. */
function shuffled<T>(items: readonly T[], random: () => number): T[] {
  const left = [...items]
  return items.map(() => left.splice(Math.floor(random() * left.length), 1)[0] as T)
}
