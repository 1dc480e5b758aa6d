import { StoreError } from '../../errors.js'
import type { Clock, Timer } from '../../runtime/environment.js'
import type { Cancellation } from '../../store.js'
import { HISTORY_SUFFIX } from '../../util/reserved-names.js'
import { Channel } from './channel.js'
import type { Dialect, DriverConnection, QueryResult, Statement } from './driver.js'
import { type Executor, type LockOperations, type Operation, operation } from './operations.js'
import type { ServerInfo } from './server-info.js'

/** The shared connection is closed after it has been unused for this long. */
const SHARED_IDLE_MS = 30_000
/** An additional connection is closed after it has been idle for this long, or longer if the server is distant. */
const EXTRA_IDLE_MS = 1_000
/** Limits the reconnections to a server that keeps failing in the same way. */
const RETIRE_AT_AGE_MS = 1_000
/** The idle timeout covers at least this TTL. */
const MIN_COVERED_TTL_MS = 1_000
/** Added to the longest TTL to obtain the server-side idle timeout. */
const IDLE_TIMEOUT_MARGIN = { rate: 1.02, ms: 1_000 }
/** A keepalive that is late by `lateMs` shows that the process was frozen, and the connection may have been dropped. */
const KEEPALIVE = { maxMs: 5_000, lateMs: 2_000 }

/** A database session. It never reconnects, because its locks end with its connection. */
export class Session implements Executor {
  readonly location: string
  readonly #connection: DriverConnection
  readonly #channel: Channel
  readonly #dialect: Dialect
  readonly #clock: Clock
  readonly #openedAt: number
  #isRetiring = false
  #operations: LockOperations | undefined
  #server: ServerInfo | undefined
  #prepare: (isRepair: boolean) => Promise<ServerInfo> = async () => this.server
  #preparing: Promise<void> | null = null
  #preparation: 'due' | 'done' | 'invalid' = 'due'
  #longestTtlMs = MIN_COVERED_TTL_MS
  #shortestTtlMs = Number.POSITIVE_INFINITY
  #label: string | undefined
  /** The TTL that the server's idle timeout covers. Until the initial settings are sent, they will cover any. */
  #coveredTtlMs = Number.POSITIVE_INFINITY
  #keepaliveTimer: Timer | undefined
  #idleTimer: Timer | undefined
  #closesWhenIdle = false
  /** The number of leases and queue entries that depend on this session. */
  #refs = 0

  constructor(connection: DriverConnection, dialect: Dialect, clock: Clock, onEnd: (session: Session) => void) {
    this.location = connection.location
    this.#connection = connection
    this.#dialect = dialect
    this.#clock = clock
    this.#openedAt = clock.now()
    this.#channel = new Channel(connection, dialect, clock, {
      tolerableDelayMs: () => this.tolerableDelayMs,
      stalled: () => this.#withdrawAcquisitions(),
      ended: () => {
        this.#keepaliveTimer?.cancel()
        this.#idleTimer?.cancel()
        onEnd(this)
      },
    })
  }

  /** The socket's file descriptor, or `null` once the session has ended. */
  get descriptor(): number | null {
    return this.hasEnded ? null : this.#connection.descriptor
  }

  get server(): ServerInfo {
    if (!this.#server) throw new Error('internal error: the session was used before begin()')
    return this.#server
  }

  get operations(): LockOperations {
    if (!this.#operations) throw new Error('internal error: the session was used before begin()')
    return this.#operations
  }

  /**
   * Completes initialization. `prepare` is deferred until the first acquisition, because it may create a table. It runs
   * again, as a repair, if an acquisition finds the table unavailable.
   */
  begin(server: ServerInfo, operations: LockOperations, prepare: (isRepair: boolean) => Promise<ServerInfo>): void {
    this.#server = server
    this.#operations = operations
    this.#prepare = prepare
  }

  /** Marks the server as unsafe, for a reason that was found after `begin`. */
  refuse(refusal: Error): void {
    const findings = [{ level: 'unsafe', message: refusal.message } as const, ...this.server.findings]
    this.#server = { ...this.server, refusal, findings }
    this.retire()
  }

  /** Starts or joins the preparation for granting leases. `null` if it is complete. */
  get preparing(): Promise<void> | null {
    if (this.#preparation === 'done') return null
    this.#preparing ??= this.#prepare(this.#preparation === 'invalid')
      .then((server) => {
        this.#server = server
        this.#preparation = 'done'
      })
      .finally(() => {
        this.#preparing = null
      })
    return this.#preparing
  }

  /** Makes the next acquisition prepare again, for example after the fence table was dropped. */
  invalidatePreparation(): void {
    this.#preparation = 'invalid'
  }

  get hasEnded(): boolean {
    return this.#channel.hasEnded
  }

  /** Whether the session should take new requests. Its leases continue either way. */
  get isUsable(): boolean {
    if (this.#isRetiring && this.#clock.now() >= this.#openedAt + RETIRE_AT_AGE_MS) return false
    return !this.hasEnded && !this.isStalled && this.#channel.silentMs < this.#keepaliveMs + KEEPALIVE.lateMs
  }

  /** Makes new requests use a new connection, which may reach another server. */
  retire(): void {
    this.#isRetiring = true
  }

  get isStalled(): boolean {
    return this.#channel.isStalled
  }

  get roundTripMs(): number {
    return this.#channel.roundTripMs
  }

  get allowsMultipleStatements(): boolean {
    return this.#connection.allowsMultipleStatements === true
  }

  /** What a limit on the time of an exchange must allow for the server's distance. */
  get distanceMs(): number {
    return this.#channel.distanceMs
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
    this.#channel.usedAt = this.#clock.now()
    if (this.#refs === 0 && this.isStalled) this.end(new Error('the server stopped responding'))
    if (this.#closesWhenIdle) this.closeWhenIdle()
  }

  /** Marks an additional connection, which is closed shortly after its last lease or queue entry is gone. */
  closeWhenIdle(): void {
    this.#closesWhenIdle = true
    this.#idleTimer?.cancel()
    if (this.#refs > 0 || this.hasEnded) return
    this.#idleTimer = this.#clock.timer(EXTRA_IDLE_MS + 2 * this.distanceMs, () => {
      if (this.#channel.isAwaited && !this.isStalled) this.closeWhenIdle()
      else this.end(new Error('the connection was idle'))
    })
  }

  get isUnused(): boolean {
    return this.#refs === 0
  }

  /** Applies the initial settings, with the idle timeout and the label, before any further statement. */
  setUp(setup: string): void {
    this.#channel.setUp(() => {
      this.#coveredTtlMs = this.#longestTtlMs
      this.#scheduleKeepalive()
      return this.#dialect.configure({ setup, idleTimeoutMs: this.idleTimeoutMs, label: this.label })
    })
  }

  /**
   * Raises the server-side idle timeout to slightly more than `ttlMs`. The server then frees the locks of a hung or
   * unreachable client, but only after the client considers its leases expired. The statement takes its turn, so that
   * it cannot starve renewals, and a lease must not rely on `ttlMs` until the promise resolves.
   * @returns `null` if the timeout is long enough already.
   */
  coverTtl(ttlMs: number): Promise<void> | null {
    if (ttlMs > 0 && ttlMs < this.#shortestTtlMs) this.#shortestTtlMs = ttlMs
    if (ttlMs > this.#longestTtlMs) this.#longestTtlMs = ttlMs
    if (ttlMs <= this.#coveredTtlMs) return null
    const covered = this.submit(this.#raiseIdleTimeout, undefined)
    // A failure ends the session, so a caller that gets no lease need not wait for it.
    covered.catch(() => {})
    return covered
  }

  readonly #raiseIdleTimeout = operation<void, void>({ maxBatchSize: Infinity }, async (executor, requests) => {
    const ttlMs = this.#longestTtlMs
    if (ttlMs <= this.#coveredTtlMs) return requests
    await executor.run(this.#dialect.configure({ setup: '', idleTimeoutMs: this.idleTimeoutMs })).catch((error) => {
      this.end(error.cause)
      throw error
    })
    this.#coveredTtlMs = ttlMs
    this.#scheduleKeepalive()
    return requests
  })

  /** How long the server keeps the session after its last statement. */
  get idleTimeoutMs(): number {
    return Math.ceil(this.#longestTtlMs * IDLE_TIMEOUT_MARGIN.rate) + IDLE_TIMEOUT_MARGIN.ms
  }

  /** A lease is renewed with two thirds of its TTL left, so it survives a delay of one third. */
  get tolerableDelayMs(): number {
    return this.#shortestTtlMs / 3
  }

  /**
   * Names the session after its latest lease. The name travels with the next acquisition. The lease on a job's history
   * does not count, because other clients would then show its label as that of the job's holder.
   */
  setLabel(label = 'holdfast'): void {
    if (label !== HISTORY_SUFFIX) this.#label = label
  }

  /** The name that the session should have, unless the application has named it. */
  get label(): string | undefined {
    return this.#server?.isNamed ? undefined : this.#label
  }

  submit<Request, Result>(
    operation: Operation<Request, Result>,
    request: Request,
    signal?: Cancellation,
  ): Promise<Result> {
    return this.#channel.submit(operation, request, signal)
  }

  run(statement: Statement, stallMs?: number): Promise<string> {
    return this.#channel.run(statement, stallMs)
  }

  query(statement: Statement, stallMs?: number): Promise<QueryResult> {
    return this.#channel.query(statement, stallMs)
  }

  end(error: unknown): void {
    this.#channel.end(error)
  }

  /** Acquisitions that have not been sent can use another session. */
  #withdrawAcquisitions(): void {
    if (!this.#operations) return
    const error = new StoreError(`${this.location}: the server stopped responding`, 'none')
    this.#channel.withdraw(this.#operations.acquire, error)
    if (this.#operations.turn) this.#channel.withdraw(this.#operations.turn, error)
  }

  get #keepaliveMs(): number {
    return Math.min(this.#longestTtlMs / 2, KEEPALIVE.maxMs)
  }

  /** Pings the server often enough to avoid its idle timeout, and closes a connection that stays unused. */
  #scheduleKeepalive(): void {
    this.#keepaliveTimer?.cancel()
    if (this.hasEnded) return
    this.#keepaliveTimer = this.#clock.timer(this.#keepaliveMs, () => {
      // The server does not count a session with a running statement as idle.
      if (this.#channel.isBusy) return this.#scheduleKeepalive()
      if (this.#refs === 0 && this.#clock.now() - this.#channel.usedAt > SHARED_IDLE_MS)
        return this.end(new Error('the connection was idle'))
      this.run({ text: 'select 1', isBackground: true }).catch(() => {})
      this.#scheduleKeepalive()
    })
  }
}
