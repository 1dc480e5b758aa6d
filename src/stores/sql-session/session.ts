import { StoreError } from '../../errors.js'
import type { Clock, Timer } from '../../runtime/environment.js'
import type { Cancellation } from '../../store.js'
import { Batcher } from './batcher.js'
import type { Dialect, DriverConnection, QueryResult, Statement } from './driver.js'
import type {
  AcquireRequest,
  AcquireResult,
  Executor,
  FenceRequest,
  Lock,
  LockOperations,
  Operation,
  ReleaseRequest,
} from './operations.js'
import type { ServerInfo } from './server-info.js'

/** If a reply takes longer than this, the session is stalled and new requests use another one. */
const STALL_MS = 1_000
/** The shared connection is closed after it has been unused for this long. */
const SHARED_IDLE_MS = 30_000
/** An additional connection is closed after it has been idle for this long. */
const EXTRA_IDLE_MS = 1_000
/** An unresponsive connection keeps the process running for this long. The core's own timers cover longer calls. */
const UNREF_AFTER_MS = 2_000
/** Added to the longest TTL to obtain the server-side idle timeout. */
const IDLE_TIMEOUT_MARGIN = { rate: 1.02, ms: 1_000 }

interface PendingStatement {
  readonly stallMs: number
  readonly reject: (error: StoreError) => void
}

/** A database session. It never reconnects, because its locks end with its connection. */
export class Session implements Executor {
  readonly location: string
  readonly #connection: DriverConnection
  readonly #dialect: Dialect
  readonly #clock: Clock
  readonly #onEnd: (session: Session) => void
  readonly #pending = new Set<PendingStatement>()
  /** One batcher per operation, created on first use. */
  readonly #batchers = new Map<object, { end(error: StoreError): void }>()
  #lockOperations: LockOperations | undefined
  #server: ServerInfo | undefined
  #prepare: (server: ServerInfo) => Promise<ServerInfo> = async (server) => server
  #preparing: Promise<void> | null = null
  #isPrepared = false
  #ended: StoreError | null = null
  #longestTtlMs = 0
  #configured: Promise<unknown> = Promise.resolve()
  #label: string | undefined
  #usedAt: number
  #keepaliveTimer: Timer | undefined
  #stallTimer: Timer | undefined
  #idleTimer: Timer | undefined
  #isStalled = false
  #closesWhenIdle = false
  /** The number of pending statements that keep the process running. */
  #foreground = 0
  /** The number of leases and queue entries that depend on this session. */
  #refs = 0

  constructor(connection: DriverConnection, dialect: Dialect, clock: Clock, onEnd: (session: Session) => void) {
    this.location = connection.location
    this.#connection = connection
    this.#dialect = dialect
    this.#clock = clock
    this.#onEnd = onEnd
    this.#usedAt = clock.now()
  }

  /** The socket's file descriptor, or `null` once the session has ended. */
  get descriptor(): number | null {
    return this.#ended ? null : this.#connection.descriptor
  }

  get server(): ServerInfo {
    if (!this.#server) throw new Error('internal error: the session was used before begin()')
    return this.#server
  }

  get #operations(): LockOperations {
    if (!this.#lockOperations) throw new Error('internal error: the session was used before begin()')
    return this.#lockOperations
  }

  /** Completes initialization. `prepare` is deferred until the first acquisition, because it may create a table. */
  begin(server: ServerInfo, operations: LockOperations, prepare: (server: ServerInfo) => Promise<ServerInfo>): void {
    this.#server = server
    this.#lockOperations = operations
    this.#prepare = prepare
  }

  /** Starts or joins the preparation for granting leases. `null` if it is complete. */
  get preparing(): Promise<void> | null {
    if (this.#isPrepared) return null
    this.#preparing ??= this.#prepare(this.server)
      .then((server) => {
        this.#server = server
        this.#isPrepared = true
      })
      .finally(() => {
        this.#preparing = null
      })
    return this.#preparing
  }

  /** Makes the next acquisition prepare again, for example after the fence table was dropped. */
  invalidatePreparation(): void {
    this.#isPrepared = false
  }

  get hasEnded(): boolean {
    return this.#ended !== null
  }

  get isUsable(): boolean {
    return this.#ended === null && !this.isStalled
  }

  get isStalled(): boolean {
    return this.#isStalled
  }

  /** Registers a lease or queue entry that needs the connection to stay open. */
  addRef(): void {
    this.#changeRefs(1)
  }

  removeRef(): void {
    this.#changeRefs(-1)
  }

  #changeRefs(change: 1 | -1): void {
    this.#refs += change
    this.#usedAt = this.#clock.now()
    if (this.#refs === 0 && this.isStalled) this.end(new Error('the server stopped responding'))
    if (this.#closesWhenIdle) this.closeWhenIdle()
  }

  /** Marks an additional connection, which is closed shortly after its last lease or queue entry is gone. */
  closeWhenIdle(): void {
    this.#closesWhenIdle = true
    this.#idleTimer?.cancel()
    if (this.#refs > 0 || this.#ended) return
    this.#idleTimer = this.#clock.timer(EXTRA_IDLE_MS, () => {
      if (this.#foreground > 0 && !this.#isStalled) this.closeWhenIdle()
      else this.end(new Error('the connection was idle'))
    })
  }

  get isUnused(): boolean {
    return this.#refs === 0
  }

  /**
   * Raises the server-side idle timeout to slightly more than `ttlMs`. The server then frees the locks of a hung or
   * unreachable client, but only after the client considers its leases expired.
   */
  coverTtl(ttlMs: number): void {
    if (ttlMs <= this.#longestTtlMs || this.#ended) return
    this.#longestTtlMs = ttlMs
    const timeoutMs = Math.ceil(ttlMs * IDLE_TIMEOUT_MARGIN.rate) + IDLE_TIMEOUT_MARGIN.ms
    // With the old timeout, the server could free a lock before its lease expires.
    this.#configured = this.run(this.#dialect.setIdleTimeout(timeoutMs)).catch((error) => this.end(error))
    this.#scheduleKeepalive()
  }

  /** Resolves when the latest `coverTtl` call has taken effect, or the session has ended. */
  get configured(): Promise<unknown> {
    return this.#configured
  }

  /** Names the session after its latest lease, unless the application has named it. */
  setLabel(label = 'holdfast'): void {
    if (this.server.isNamed || label === this.#label || !this.#dialect.setLabel) return
    this.#label = label
    this.run(this.#dialect.setLabel(label)).catch(() => {})
  }

  acquire(request: AcquireRequest, signal: Cancellation): Promise<AcquireResult> {
    return this.submit(this.#operations.acquire, request, signal)
  }

  check(lock: Lock, signal: Cancellation): Promise<boolean> {
    return this.submit(this.#operations.check, lock, signal, this.#operations.maxChecks)
  }

  release(request: ReleaseRequest): Promise<boolean> {
    return this.submit(this.#operations.release, request)
  }

  raiseFence(request: FenceRequest, signal: Cancellation): Promise<void> {
    return this.submit(this.#operations.raiseFence, request, signal)
  }

  /** Sends a request, batched with concurrent requests for the same operation. */
  submit<Request, Result>(
    operation: Operation<Request, Result>,
    request: Request,
    signal?: Cancellation,
    maxBatchSize?: number,
  ): Promise<Result> {
    let batcher = this.#batchers.get(operation) as Batcher<Request, Result> | undefined
    if (!batcher) {
      batcher = new Batcher((requests) => operation(this, requests), maxBatchSize)
      this.#batchers.set(operation, batcher)
    }
    return batcher.submit(request, signal)
  }

  run(statement: Statement, stallMs = STALL_MS): Promise<string> {
    return this.#execute(statement, stallMs, ({ rows }) => rows[0]?.[0] ?? '')
  }

  query(statement: Statement, stallMs = STALL_MS): Promise<QueryResult> {
    return this.#execute(statement, stallMs, (result) => result)
  }

  #execute<T>(statement: Statement, stallMs: number, read: (result: QueryResult) => T): Promise<T> {
    if (this.#ended) return Promise.reject(this.#ended)
    return new Promise((resolve, reject) => {
      const pending = { stallMs, reject }
      if (!statement.isBackground) {
        this.#usedAt = this.#clock.now()
        if (this.#foreground++ === 0 && !this.#isStalled) this.#connection.keepProcessAlive(true)
      }
      this.#pending.add(pending)
      if (this.#pending.size === 1) this.#timeNextReply()
      const settled = () => {
        if (!this.#pending.delete(pending)) return false
        if (!statement.isBackground) this.#foreground--
        this.#connection.keepProcessAlive(this.#foreground > 0)
        this.#timeNextReply()
        return true
      }
      this.#connection.query(statement).then(
        (result) => settled() && resolve(read(result)),
        (error) => {
          // A connection failure ends the session, which rejects all pending statements.
          if (!this.#dialect.isServerError(error)) this.end(error)
          if (settled()) reject(this.#toStoreError(error))
        },
      )
    })
  }

  /** Statements run in order, so only the oldest is timed: a long backlog does not make the server unresponsive. */
  #timeNextReply(): void {
    this.#isStalled = false
    this.#stallTimer?.cancel()
    const [oldest] = this.#pending
    if (!oldest || oldest.stallMs === Number.POSITIVE_INFINITY) return
    this.#stallTimer = this.#clock.timer(
      oldest.stallMs,
      () => {
        this.#isStalled = true
        this.#stallTimer = this.#clock.timer(UNREF_AFTER_MS, () => this.#connection.keepProcessAlive(false))
      },
      { afterIo: true },
    )
  }

  /** Ends the session immediately. The connection is closed gracefully if no statement is in flight. */
  end(error: unknown): void {
    if (this.#ended) return
    const why = this.#dialect.describeError(error)
    this.#ended = new StoreError(`${this.location}: ${why}`, 'none', { cause: error })
    const lost = new StoreError(
      `${this.location}: the connection closed before the response arrived: ${why}`,
      'unknown',
      {
        cause: error,
      },
    )
    const pending = [...this.#pending]
    this.#pending.clear()
    this.#isStalled = false
    for (const timer of [this.#keepaliveTimer, this.#stallTimer, this.#idleTimer]) timer?.cancel()
    if (pending.length === 0 && this.#server) this.#connection.close()
    else this.#connection.destroy()
    for (const { reject } of pending) reject(lost)
    for (const batcher of this.#batchers.values()) batcher.end(this.#ended)
    this.#onEnd(this)
  }

  /** A rejected statement has no effect, apart from locks that its operation then releases. */
  #toStoreError(error: unknown): StoreError {
    if (error instanceof StoreError) return error
    const effect = this.#dialect.isServerError(error) ? 'none' : 'unknown'
    return new StoreError(`${this.location}: ${this.#dialect.describeError(error)}`, effect, { cause: error })
  }

  /** Pings the server often enough to avoid its idle timeout, and closes a connection that stays unused. */
  #scheduleKeepalive(): void {
    this.#keepaliveTimer?.cancel()
    this.#keepaliveTimer = this.#clock.timer(this.#longestTtlMs / 2, () => {
      // The server does not count a session with a running statement as idle.
      if (this.#pending.size > 0) return this.#scheduleKeepalive()
      if (this.#refs === 0 && this.#clock.now() - this.#usedAt > SHARED_IDLE_MS)
        return this.end(new Error('the connection was idle'))
      this.run({ text: 'select 1', isBackground: true }).catch(() => {})
      this.#scheduleKeepalive()
    })
  }
}
