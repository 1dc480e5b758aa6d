import { StoreError } from '../../errors.js'
import { type Clock, nextLoopIteration, type Timer } from '../../runtime/environment.js'
import { untraced } from '../../runtime/untraced.js'
import type { Cancellation } from '../../store.js'
import { Batcher } from './batcher.js'
import type { Dialect, DriverConnection, QueryResult, Statement } from './driver.js'
import type { Executor, Operation } from './operations.js'
import { type PendingStatement, StatementQueue } from './statement-queue.js'

/** If a reply takes longer than this, plus a few round trips, the connection is stalled. */
export const STALL_MS = 1_000
/** A large statement takes this many round trips while TCP widens its window. */
const STALL_ROUND_TRIPS = 4
/** An unresponsive connection keeps the process running for this long. The core's own timers cover longer calls. */
const UNREF_AFTER_MS = 2_000
/** The most statements in flight. A renewal cannot overtake them. */
const PIPELINE_DEPTH = 3
/** A reply is overdue after two round trips and this long. */
const OVERDUE_MS = 10
/**
 * After a failure, this many statements travel alone. The table may still be locked, and an operation that cleans up
 * must know the result of every statement before its own, and of none after it.
 */
const ALONE_AFTER_FAILURE = 16

interface SentStatement {
  readonly parts: readonly PendingStatement[]
  readonly sentAt: number
  readonly stallMs: number
  readonly isAlone: boolean
}

export interface ChannelOwner {
  /** How long the statements in flight may delay a renewal. */
  tolerableDelayMs(): number
  stalled(): void
  ended(): void
}

/**
 * Sends the statements of one connection, one at a time or in a short pipeline. Requests wait here rather than in the
 * driver, so that they can still be combined or cancelled.
 */
export class Channel implements Executor {
  readonly location: string
  readonly #connection: DriverConnection
  readonly #dialect: Dialect
  readonly #clock: Clock
  readonly #owner: ChannelOwner
  readonly #queue = new StatementQueue()
  /** One batcher per operation, created on first use. */
  readonly #batchers = new Map<object, Pick<Batcher<never, unknown>, 'rejectQueued'>>()
  /** What operations use, so that their statements continue a batch. */
  readonly #inBatch: Executor
  /** Oldest first. */
  #inFlight: SentStatement[] = []
  /** How many of the next statements must travel alone. */
  #aloneCount = 0
  #buildSetup: (() => Statement) | null = null
  #isScheduled = false
  #isStalled = false
  #stallTimer: Timer | undefined
  #ended: StoreError | null = null
  #repliedAt: number
  #roundTripMs: number | undefined
  /** When a caller last needed the connection. */
  usedAt: number

  constructor(connection: DriverConnection, dialect: Dialect, clock: Clock, owner: ChannelOwner) {
    this.location = connection.location
    this.#connection = connection
    this.#dialect = dialect
    this.#clock = clock
    this.#owner = owner
    this.usedAt = this.#repliedAt = clock.now()
    const hasEnded = () => this.hasEnded
    this.#inBatch = {
      location: this.location,
      get hasEnded() {
        return hasEnded()
      },
      query: (statement, stallMs) => this.#enqueue(statement, stallMs, true),
      run: (statement, stallMs) => this.#enqueue(statement, stallMs, true).then(firstValue),
      submit: (operation, request, signal) => this.submit(operation, request, signal),
      end: (error) => this.end(error),
    }
  }

  get hasEnded(): boolean {
    return this.#ended !== null
  }

  get isStalled(): boolean {
    return this.#isStalled
  }

  /** Whether a statement is in flight or waiting to be sent. */
  get isBusy(): boolean {
    return this.#inFlight.length > 0 || !this.#queue.isEmpty
  }

  /** Whether a caller is waiting for a reply. */
  get isAwaited(): boolean {
    return (
      !this.#queue.isEmpty || this.#inFlight.some(({ parts }) => parts.some((part) => !part.statement.isBackground))
    )
  }

  /** The time since the latest reply, or 0 while a statement is meant to block. */
  get silentMs(): number {
    return this.#inFlight[0]?.stallMs === Number.POSITIVE_INFINITY ? 0 : this.#clock.now() - this.#repliedAt
  }

  get roundTripMs(): number {
    return this.#roundTripMs ?? 0
  }

  /** What a limit on the time of an exchange must allow for the server's distance. */
  get distanceMs(): number {
    return STALL_ROUND_TRIPS * this.roundTripMs
  }

  submit<Request, Result>(
    operation: Operation<Request, Result>,
    request: Request,
    signal?: Cancellation,
  ): Promise<Result> {
    if (this.#ended) return Promise.reject(this.#ended)
    let batcher = this.#batchers.get(operation) as Batcher<Request, Result> | undefined
    if (!batcher) {
      batcher = new Batcher(
        (requests) => operation(this.#inBatch, requests),
        (start) => {
          this.#queue.addBatch(start, operation)
          this.#schedule()
        },
        operation.maxBatchSize,
      )
      this.#batchers.set(operation, batcher)
    }
    return batcher.submit(request, signal)
  }

  /** Rejects the requests for an operation that have not been sent. */
  withdraw(operation: object, error: StoreError): void {
    this.#batchers.get(operation)?.rejectQueued(error)
  }

  run(statement: Statement, stallMs?: number): Promise<string> {
    return this.query(statement, stallMs).then(firstValue)
  }

  query(statement: Statement, stallMs?: number): Promise<QueryResult> {
    return this.#enqueue(statement, stallMs, false)
  }

  /** Sends a statement ahead of all others, and ends the connection if it fails. Repeated use would starve renewals. */
  setUp(build: () => Statement): void {
    this.#buildSetup = build
    this.#aloneCount ||= 1
    this.#schedule()
  }

  #enqueue(statement: Statement, stallMs = STALL_MS, isContinuation = false): Promise<QueryResult> {
    if (this.#ended) return Promise.reject(this.#ended)
    return new Promise((resolve, reject) => {
      if (!statement.isBackground) this.usedAt = this.#clock.now()
      this.#queue.add({ statement, stallMs, resolve, reject }, isContinuation)
      this.#schedule()
    })
  }

  /** Waits until the event loop iteration ends, so that the callers of the previous reply can add their requests. */
  #schedule(): void {
    if (this.#isScheduled || this.#isStalled || this.#ended) return
    if (this.#inFlight.length > 0) this.#connection.keepProcessAlive(this.isAwaited)
    if (!this.#canSend) return
    this.#isScheduled = true
    void nextLoopIteration().then(() => {
      const parts = this.#canSend ? this.#take() : []
      this.#isScheduled = false
      if (parts.length > 0) this.#send(parts)
      this.#schedule()
    })
  }

  get #canSend(): boolean {
    if (this.#ended || (!this.#buildSetup && this.#queue.isEmpty)) return false
    const [oldest] = this.#inFlight
    if (!oldest) return true
    const { pipeline } = this.#connection
    if (!pipeline || oldest.isAlone || this.#aloneCount > 0) return false
    // The server may be blocked or gone. An unsent request can still be overtaken, or move to another connection.
    if (this.#clock.now() - oldest.sentAt > 2 * this.roundTripMs + OVERDUE_MS) return false
    const depth = this.#inFlight.length + 1
    return depth <= PIPELINE_DEPTH && depth * pipeline.lockWaitMs <= this.#owner.tolerableDelayMs()
  }

  #take(): PendingStatement[] {
    const statement = this.#buildSetup?.()
    this.#buildSetup = null
    if (!statement) return this.#queue.take()
    return [{ statement, stallMs: STALL_MS, resolve() {}, reject: (error) => this.end((error as Error).cause) }]
  }

  #send(parts: readonly PendingStatement[]): void {
    const [{ statement: first, stallMs }] = parts as [PendingStatement]
    const sent = { parts, sentAt: this.#clock.now(), stallMs, isAlone: this.#aloneCount > 0 }
    if (sent.isAlone) this.#aloneCount--
    if (this.#inFlight.push(sent) === 1) this.#watchOldest()
    this.#connection.keepProcessAlive(this.isAwaited)
    const statement = first.expression ? this.#dialect.combine(parts.map((part) => part.statement)) : first
    const reply = untraced(() => this.#connection.query(statement))
    void this.#dialect.tables?.observe(this.#connection.location, statement.text, reply)
    reply.then(
      (result) => {
        if (!this.#onReply(sent)) return
        if (!first.expression) return parts[0]?.resolve(result)
        for (const [index, { resolve }] of parts.entries()) resolve({ rows: [[result.rows[0]?.[index] ?? '']] })
      },
      (error) => {
        if (!this.#dialect.isServerError(error)) this.end(error)
        if (this.#onReply(sent)) this.#onRejected(parts, error)
      },
    )
    first.onSent?.()
  }

  /** A statement's time counts from the previous reply, because the server does not start it earlier. */
  #watchOldest(): void {
    this.#stallTimer?.cancel()
    const stallMs = this.#inFlight[0]?.stallMs ?? Number.POSITIVE_INFINITY
    if (stallMs !== Number.POSITIVE_INFINITY)
      this.#stallTimer = this.#clock.timer(stallMs + this.distanceMs, () => this.#onStall(), { afterIo: true })
  }

  /** Returns `false` if the connection has ended, which has rejected the statement already. */
  #onReply(sent: SentStatement): boolean {
    if (this.#ended) return false
    this.#repliedAt = this.#clock.now()
    // The estimate rises slowly, because a slow statement or a blocked event loop says nothing about the distance.
    this.#roundTripMs = Math.min(this.#repliedAt - sent.sentAt, (this.#roundTripMs ?? STALL_MS / 4) * 1.25 + 1)
    this.#inFlight = this.#inFlight.filter((each) => each !== sent)
    this.#isStalled = false
    this.#watchOldest()
    this.#connection.keepProcessAlive(this.#inFlight.length > 0 && this.isAwaited)
    this.#schedule()
    return true
  }

  /**
   * A rejected statement has no effect, apart from locks that its operation then releases. In a shared statement,
   * however, a release may have been evaluated before another part failed.
   */
  #onRejected(parts: readonly PendingStatement[], cause: unknown): void {
    const effect = parts.length === 1 ? 'none' : 'unknown'
    const error = new StoreError(`${this.location}: ${this.#dialect.describeError(cause)}`, effect, { cause })
    this.#queue.hurry()
    this.#aloneCount = ALONE_AFTER_FAILURE
    for (const { statement, stallMs, resolve, reject } of parts) {
      // A renewal must not fail because of another part of its statement.
      if (parts.length === 1 || !statement.expression?.isRepeatable) reject(error)
      else this.#enqueue(this.#dialect.combine([statement]), stallMs, true).then(resolve, reject)
    }
    if (this.#dialect.endsSession(cause)) this.end(cause)
  }

  #onStall(): void {
    this.#isStalled = true
    this.#stallTimer = this.#clock.timer(UNREF_AFTER_MS, () => this.#connection.keepProcessAlive(false))
    this.#owner.stalled()
  }

  /** Ends the connection immediately. It is closed gracefully if it has replied and no statement is in flight. */
  end(cause: unknown): void {
    if (this.#ended) return
    const why = this.#dialect.describeError(cause)
    const ended = new StoreError(`${this.location}: ${why}`, 'none', { cause })
    const lost = `${this.location}: the connection closed before the response arrived: ${why}`
    const inFlight = this.#inFlight.flatMap(({ parts }) => parts)
    this.#ended = ended
    this.#inFlight = []
    this.#isStalled = false
    this.#stallTimer?.cancel()
    if (inFlight.length === 0 && this.#roundTripMs !== undefined) this.#connection.close()
    else this.#connection.destroy()
    for (const { reject } of inFlight) reject(new StoreError(lost, 'unknown', { cause }))
    for (const { reject } of this.#queue.clear()) reject(ended)
    for (const batcher of this.#batchers.values()) batcher.rejectQueued(ended)
    this.#owner.ended()
  }
}

const firstValue = ({ rows }: QueryResult): string => rows[0]?.[0] ?? ''
