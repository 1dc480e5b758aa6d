import { connect, isIP, type Socket } from 'node:net'
import { type ConnectionOptions, connect as connectTls } from 'node:tls'
import type { Clock, Timer } from '../../runtime/environment.js'
import type { Address } from '../../util/address.js'
import { errorMessage } from '../../util/error-message.js'
import { formatMs } from '../../util/message-style.js'
import { DisconnectedError, RefusedError } from './errors.js'
import { Frames, frame } from './frames.js'
import { int, MalformedError, Reader } from './jute.js'
import {
  type ConnectAnswer,
  connectAnswer,
  connectRequest,
  OPERATION,
  type Question,
  type Resumed,
  XID,
} from './messages.js'

export interface ConnectionEvents {
  /** Called with each watch notification. */
  told(message: Reader): void
  /** Called with the server's latest transaction ID. */
  seen(zxid: bigint): void
  /** Called after each message is sent. Any message keeps the session alive. */
  sent(): void
  /** Called once when the connection ends, but only if the handshake had completed. */
  ended(error: DisconnectedError): void
}

interface Pending {
  readonly question: Question<unknown>
  readonly sentAt: number
  resolve(value: unknown): void
  reject(error: Error): void
}

/** The ping interval, as a fraction of the session timeout. */
const PING_EVERY = 1 / 12
/**
 * How long a request may be pending, as a fraction of the session timeout. A server that responds only to pings has
 * lost its quorum, and the session must move to another one before it expires.
 */
const STUCK_AFTER = 1 / 3
/** Lower bound of `stallThresholdMs`, so that a server is not abandoned merely for being busy. */
const MIN_PATIENCE_MS = 500
/** How long the server may send nothing at all, as a fraction of the session timeout. */
const SILENT_AFTER = 1 / 2
/** Time to read pending input before a reply is declared missing. */
const READ_MS = 25
/** Socket error codes that mean the server closed the connection. */
const CLOSED = ['ECONNRESET', 'EPIPE']
/** Likely causes when the server closes the connection during the handshake. */
const UNWELCOME = {
plain: ' during the handshake (it may be starting, require TLS, or have reached maxClientCnxns for this host)',
tls: ' during the handshake (check that this port uses TLS)',
}

/** A connection to one server. Requests that are pending when it ends have an unknown outcome. */
export class Connection {
  readonly #clock: Clock
  readonly #events: ConnectionEvents
  readonly #socket: Socket
  readonly #frames = new Frames()
  readonly #pending = new Map<number, Pending>()
  #greeted: ((answer: Reader) => void) | null = null
  /** How long a request may be pending before the connection is dropped. Capped at a third of the session timeout. */
  patienceMs = Number.POSITIVE_INFINITY
  #xid = 0
  #heardAt: number
  #timeoutMs = 0
  #timer: Timer | undefined
  #isCorked = false
  #error: DisconnectedError | null = null
  #refuse: (error: Error) => void = () => {}

  constructor(clock: Clock, { host, port }: Address, tls: ConnectionOptions | null, events: ConnectionEvents) {
    this.#clock = clock
    this.#events = events
    this.#heardAt = clock.now()
    this.#socket = tls ? connectTls({ host, port, ...serverName(tls.host ?? host), ...tls }) : connect({ host, port })
    this.#socket.setNoDelay(true)
    this.#socket.on('data', (chunk) => this.#heard(chunk))
    const closed = (cause?: unknown) =>
      this.end(
`the server closed the connection${this.#timeoutMs === 0 ? UNWELCOME[tls ? 'tls' : 'plain'] : ''}`,
        cause,
      )
    this.#socket.on('error', (error: NodeJS.ErrnoException) => {
      if (CLOSED.includes(error.code ?? '')) closed(error)
      else this.end(errorMessage(error), error)
    })
    this.#socket.on('close', () => closed())
  }

  get isOpen(): boolean {
    return this.#timeoutMs > 0 && !this.#error
  }

  /** Starts or resumes a session. */
  async greet(resumed: Resumed, timeoutMs: number, withinMs: number): Promise<ConnectAnswer> {
    const timer = this.#clock.timer(withinMs, () => this.end(`timed out: no response within ${formatMs(withinMs)}`), {
      afterIo: true,
    })
    try {
      const answer = await new Promise<ConnectAnswer>((resolve, reject) => {
        this.#refuse = reject
        this.#greeted = (from) => {
          this.#greeted = null
          resolve(connectAnswer(from))
        }
        if (this.#error) reject(this.#error)
        this.#socket.write(frame(connectRequest(timeoutMs, resumed)))
      })
      if (this.#error) throw this.#error
      this.#timeoutMs = answer.timeoutMs
      // From here on, only a pending request keeps the process alive.
      this.#socket.unref()
      if (this.isOpen) this.#beat()
      return answer
    } finally {
      timer.cancel()
    }
  }

  /** Sends a request. Rejects with `ServerError` for an error response, or `DisconnectedError` if there is none. */
  ask<T>(question: Question<T>, xid = this.#takeXid()): Promise<T> {
    return new Promise<unknown>((resolve, reject) => {
      if (this.#error) return reject(new DisconnectedError(this.#error.message, false))
      if (this.#pending.size === 0) this.#socket.ref()
      this.#pending.set(xid, { question, sentAt: this.#clock.now(), resolve, reject })
      this.#write(xid, question.operation, question.body)
    }) as Promise<T>
  }

  /** Closes the connection and rejects all pending requests. Idempotent. */
  end(reason: string, cause?: unknown): void {
    if (this.#error) return
    const wasOpen = this.isOpen
    const error = new DisconnectedError(reason, true, { cause })
    this.#error = error
    this.#timer?.cancel()
    this.#socket.destroy()
    this.#refuse(error)
    for (const { reject } of this.#pending.values()) reject(error)
    this.#pending.clear()
    if (wasOpen) this.#events.ended(error)
  }

  #takeXid(): number {
    this.#xid = nextXid(this.#xid)
    return this.#xid
  }

  #write(xid: number, operation: number, body: Buffer): void {
    // Coalesce the requests of one tick into a single write.
    if (!this.#isCorked) {
      this.#isCorked = true
      this.#socket.cork()
      process.nextTick(() => {
        this.#isCorked = false
        this.#socket.uncork()
      })
    }
    this.#socket.write(frame(int(xid), int(operation), body))
    this.#events.sent()
  }

  #beat(): void {
    const everyMs = this.#timeoutMs * PING_EVERY
    this.#write(XID.ping, OPERATION.ping, Buffer.alloc(0))
    const dueAt = this.#clock.now() + everyMs
    this.#timer = this.#clock.timer(everyMs, () => {
      const now = this.#clock.now()
      // After a long block of the event loop the server has had no ping to reply to.
      if (now - dueAt >= everyMs || !this.#overdue(now)) return this.#beat()
      // After a shorter one the reply may be waiting in the socket.
      const recheck = () => {
        const reason = this.#overdue(now)
        if (reason) this.end(reason)
        else this.#beat()
      }
      this.#timer = this.#clock.timer(Math.min(READ_MS, everyMs), recheck, { afterIo: true })
    })
  }

  /** Returns the reason to give up on the server, if a reply that was overdue at `time` is still missing. */
  #overdue(time: number): string | null {
    if (time - this.#heardAt > this.#timeoutMs * SILENT_AFTER) return 'timed out: the server stopped responding'
    const [oldest] = this.#pending.values()
    const patienceMs = Math.min(this.#timeoutMs * STUCK_AFTER, Math.max(this.patienceMs, MIN_PATIENCE_MS))
    return oldest && time - oldest.sentAt > patienceMs ? `timed out: no response within ${formatMs(patienceMs)}` : null
  }

  #heard(chunk: Buffer): void {
    this.#heardAt = this.#clock.now()
    try {
      for (const message of this.#frames.take(chunk)) {
        if (this.#error) return
        if (this.#greeted) this.#greeted(new Reader(message))
        else this.#answered(new Reader(message))
      }
    } catch (error) {
      if (!(error instanceof MalformedError)) throw error
      this.end(`invalid response (is this a ZooKeeper server?): ${error.message}`, error)
    }
  }

  #answered(from: Reader): void {
    const [xid, zxid, code] = [from.int(), from.long(), from.int()]
    if (zxid > 0n) this.#events.seen(zxid)
    if (xid === XID.event) return this.#events.told(from)
    if (xid === XID.ping) return
    const pending = this.#pending.get(xid)
    if (!pending) throw new MalformedError(`unexpected request ID ${xid}`)
    this.#pending.delete(xid)
    if (this.#pending.size === 0) this.#socket.unref()
    if (code !== 0) return pending.reject(new RefusedError(code))
    try {
      pending.resolve(pending.question.read(from))
    } catch (error) {
      pending.reject(error instanceof RefusedError ? error : new DisconnectedError(errorMessage(error), true))
      if (!(error instanceof RefusedError)) throw error
    }
  }
}

/** Request IDs are signed 32-bit integers, and the negative ones are reserved. */
export const nextXid = (xid: number): number => (xid % (2 ** 31 - 1)) + 1

/** Node.js sends SNI only if `servername` is set. An IP address is not allowed there. */
const serverName = (host: string): ConnectionOptions => (isIP(host) ? {} : { servername: host })

