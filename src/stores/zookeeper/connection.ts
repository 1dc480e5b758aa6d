import { connect, isIP, type Socket } from 'node:net'
import { type ConnectionOptions, connect as connectTls } from 'node:tls'
import type { Clock, Timer } from '../../runtime/environment.js'
import type { Address } from '../../util/address.js'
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
  /** The server has said something that nobody asked for: a watch. */
  told(message: Reader): void
  /** The newest change that the server has seen. */
  seen(zxid: bigint): void
  /** Something was sent, by which the server knows that the session lives. */
  sent(): void
  /** Once, and only after it was open. */
  ended(error: DisconnectedError): void
}

interface Pending {
  readonly question: Question<unknown>
  readonly sentAt: number
  resolve(value: unknown): void
  reject(error: Error): void
}

/** Parts of the session's time-out. */
const PING_EVERY = 1 / 12
/** A server that answers pings and nothing else has lost the others: another one may do better while the session lives. */
const STUCK_AFTER = 1 / 3
/** No busy server is left for less. */
const MIN_PATIENCE_MS = 500
const SILENT_AFTER = 1 / 2
/** Time to read pending input before a reply is declared missing. */
const READ_MS = 25
/** How a connection ends that the server did not want. */
const CLOSED = ['ECONNRESET', 'EPIPE']
/** Why it may not have wanted it from the start. */
const UNWELCOME = {
  plain:
    ' at once: is it just starting, does it want TLS, or have this host’s processes too many connections (maxClientCnxns)?',
  tls: ' at once: does it speak TLS on this port?',
}

/** One connection to one server, from the first byte to the last. What it was asked and has not answered when it ends is of unknown fate. */
export class Connection {
  readonly #clock: Clock
  readonly #events: ConnectionEvents
  readonly #socket: Socket
  readonly #frames = new Frames()
  readonly #pending = new Map<number, Pending>()
  #greeted: ((answer: Reader) => void) | null = null
  /** How long an answer may take, at most: never more than a third of the session's time-out. */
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
        `the server has closed the connection${this.#timeoutMs === 0 ? UNWELCOME[tls ? 'tls' : 'plain'] : ''}`,
        cause,
      )
    this.#socket.on('error', (error: NodeJS.ErrnoException) => {
      if (CLOSED.includes(error.code ?? '')) closed(error)
      else this.end(textOf(error), error)
    })
    this.#socket.on('close', () => closed())
  }

  get isOpen(): boolean {
    return this.#timeoutMs > 0 && !this.#error
  }

  /** Begins a session, or goes on with one. */
  async greet(resumed: Resumed, timeoutMs: number, withinMs: number): Promise<ConnectAnswer> {
    const timer = this.#clock.timer(withinMs, () => this.end(`no answer within ${formatMs(withinMs)}`), {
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

  /** @throws RefusedError for the server's no, DisconnectedError where no answer came. */
  ask<T>(question: Question<T>, xid = this.#takeXid()): Promise<T> {
    return new Promise<unknown>((resolve, reject) => {
      if (this.#error) return reject(new DisconnectedError(this.#error.message, false))
      if (this.#pending.size === 0) this.#socket.ref()
      this.#pending.set(xid, { question, sentAt: this.#clock.now(), resolve, reject })
      this.#send(xid, question.operation, question.body)
    }) as Promise<T>
  }

  /** Idempotent. Nothing more is sent or heard. */
  end(why: string, cause?: unknown): void {
    if (this.#error) return
    const wasOpen = this.isOpen
    const error = new DisconnectedError(why, true, { cause })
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

  #send(xid: number, operation: number, body: Buffer): void {
    // What is asked in one go leaves in one packet.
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
    this.#send(XID.ping, OPERATION.ping, Buffer.alloc(0))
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
    if (time - this.#heardAt > this.#timeoutMs * SILENT_AFTER) return 'the server has fallen silent'
    const [oldest] = this.#pending.values()
    const patienceMs = Math.min(this.#timeoutMs * STUCK_AFTER, Math.max(this.patienceMs, MIN_PATIENCE_MS))
    return oldest && time - oldest.sentAt > patienceMs ? 'the server does not answer' : null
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
      this.end(`this is not ZooKeeper's protocol: ${error.message}`, error)
    }
  }

  #answered(from: Reader): void {
    const [xid, zxid, code] = [from.int(), from.long(), from.int()]
    if (zxid > 0n) this.#events.seen(zxid)
    if (xid === XID.event) return this.#events.told(from)
    if (xid === XID.ping) return
    const pending = this.#pending.get(xid)
    if (!pending) throw new MalformedError(`an answer to question ${xid}, which nobody asked`)
    this.#pending.delete(xid)
    if (this.#pending.size === 0) this.#socket.unref()
    if (code !== 0) return pending.reject(new RefusedError(code))
    try {
      pending.resolve(pending.question.read(from))
    } catch (error) {
      pending.reject(error instanceof RefusedError ? error : new DisconnectedError(textOf(error), true))
      if (!(error instanceof RefusedError)) throw error
    }
  }
}

/** Request IDs are signed 32-bit integers, and the negative ones are reserved. */
export const nextXid = (xid: number): number => (xid % (2 ** 31 - 1)) + 1

/** Node.js sends SNI only if `servername` is set. An IP address is not allowed there. */
const serverName = (host: string): ConnectionOptions => (isIP(host) ? {} : { servername: host })

const textOf = (error: unknown): string => {
  if (error instanceof AggregateError && error.message === '') return error.errors.map(textOf).join('; ')
  return error instanceof Error ? error.message : String(error)
}
