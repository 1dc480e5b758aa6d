/**
 * Runs reads and transactions on the lease file. Opens it lazily, and reopens it if it was deleted or replaced. While
 * the file is locked, calls wait here asynchronously, never inside SQLite.
 */

import { StoreError } from '../../errors.js'
import { type Environment, nextEventLoopTurn, sleep } from '../../runtime/environment.js'
import type { CallOptions } from '../../store.js'
import { closedError } from '../shared/outcomes.js'
import type { Driver } from './driver.js'
import { isBusy, LockedError, RETRY_BUDGET, sqliteCode, translateSqliteError } from './errors.js'
import { loadDriver } from './load-driver.js'
import type { Records } from './records.js'
import type { Rows } from './rows.js'
import { newerSchemaError, SCHEMA_VERSION } from './schema.js'
import { type Durability, Session } from './session.js'

/** The context passed to the body of a write transaction. */
export interface Transaction {
  readonly rows: Rows
  readonly records: Records
  /** The fence counter of the file. */
  readonly counter: bigint
}

/**
 * The pause between attempts on a locked file. A process that writes continuously leaves the file unlocked about a
 * tenth of the time, so frequent attempts succeed where rare ones would starve. An attempt costs about 10 µs.
 */
const PAUSE = { minMs: 1, growsAfter: 50, growthMs: 0.25, maxMs: 4 }
/** Yield to the event loop once the weights of the calls in one iteration reach `max` (about 5 ms of work). */
const BURST = { max: 128, read: 1, write: 8 }
export interface FileCall extends CallOptions {
  /** How long to retry while the file is locked. Default: 4 s. */
  readonly retryBudgetMs?: number
  readonly isRenewal?: boolean
}

/** How long the file has been found locked. */
interface LockWait {
  readonly start: number
  tries: number
}

/** The results of a call if the file is missing or was replaced. */
export interface Fallbacks<T> {
  /** Used if the file or its tables do not exist. If omitted, they are created. */
  readonly absent?: () => T
  /** Used if the open file was deleted or replaced. If omitted, the call is repeated on the new file. */
  readonly replaced?: () => T
}

export class LeaseFile {
  readonly path: string
  readonly #environment: Environment
  readonly #observer: string
  readonly #callerDriver: Driver | undefined
  #driver: Promise<Driver> | undefined
  #session: Session | undefined
  #closed = false
  /** The highest counter seen committed. */
  #counter = 0n
  /** The pause before the next attempt on a locked file. Calls share it, so more calls do not mean more polling. */
  #pause: Promise<void> | undefined
  /**
   * The wait of the oldest blocked renewal, by retry budget. Later ones count from its start, so that all give up
   * together: a waiting call keeps the process alive, and overlapping heartbeats would do so until the leases expire.
   */
  readonly #renewalWaits = new Map<number, LockWait>()
  #failures = 0
  #burst = 0

  constructor(path: string, driver: Driver | undefined, environment: Environment, observer: string) {
    this.path = path
    this.#callerDriver = driver
    this.#environment = environment
    this.#observer = observer
  }

  /** The open connection, if there is one. */
  get session(): Session | undefined {
    return this.#session
  }

  /** Whether `floor` may be above the stored counter, in which case the commit must be flushed. */
  wouldRaise(floor: bigint): boolean {
    return floor > this.#counter
  }

  /** Runs `work` without taking the write lock. Never creates the file. */
  read<T>(call: FileCall, work: (session: Session) => T, absent: () => T): Promise<T> {
    return this.#withRetries(call, absent, false, (session) => {
      if (session.isOutdated() || !session.isCurrent()) return this.#reopen()
      this.#countCall(BURST.read)
      return { value: work(session) }
    })
  }

  /** Runs `work` in a write transaction. */
  write<T>(
    call: FileCall,
    durability: Durability,
    work: (transaction: Transaction) => T,
    { absent, replaced }: Fallbacks<T> = {},
  ): Promise<T> {
    return this.#withRetries(call, absent, true, (session) => {
      session.begin(durability)
      if (session.isOutdated()) return this.#reopen()
      if (!session.isCurrent()) return this.#reopen(replaced)
      const meta = session.rows.meta()
      if (meta.schema > SCHEMA_VERSION) throw newerSchemaError(this.path, meta.schema)
      const value = work({ rows: session.rows, records: session.records, counter: meta.fence })
      try {
        session.commit()
      } catch (error) {
        throw isBusy(error) ? error : translateSqliteError(error, this.path, true)
      }
      this.#countCall(BURST.write)
      if (meta.fence > this.#counter) this.#counter = meta.fence
      // If the file was replaced during the commit, no other process will see the write.
      return this.#isReplaced() ? this.#reopen(replaced) : { value }
    })
  }

  async close(): Promise<void> {
    this.#closed = true
    this.#closeSession()
  }

  async #withRetries<T>(
    { signal, retryBudgetMs = RETRY_BUDGET.maxMs, isRenewal = false }: FileCall,
    absent: (() => T) | undefined,
    writes: boolean,
    attempt: (session: Session) => { value: T } | 'retry',
  ): Promise<T> {
    const { clock } = this.#environment
    const driver = await this.#getDriver()
    const start = clock.now()
    const wait: LockWait = { start, tries: 0, ...(isRenewal && this.#renewalWaits.get(retryBudgetMs)) }
    for (let tries = 0; ; tries++) {
      while (this.#burst >= BURST.max) await nextEventLoopTurn()
      if (this.#closed) throw closedError(this.path)
      if (signal.aborted) throw this.#cancelledError(tries, clock.now() - start, signal.reason)
      // Calls resume in FIFO order. If the first finds the file still locked, later writes join the new pause.
      const done = writes && this.#pause ? 'retry' : this.#try(driver, attempt, absent)
      if (done !== 'retry') {
        this.#failures = 0
        return done.value
      }
      const waitedMs = clock.now() - wait.start
      if (++wait.tries >= RETRY_BUDGET.minTries && waitedMs >= retryBudgetMs)
        throw new LockedError(this.path, waitedMs, wait.tries)
      if (isRenewal && !this.#renewalWaits.has(retryBudgetMs)) this.#renewalWaits.set(retryBudgetMs, wait)
      this.#pause ??= this.#sleepBeforeRetry()
      await this.#pause
    }
  }

  async #sleepBeforeRetry(): Promise<void> {
    const { clock, random } = this.#environment
    const growth = PAUSE.growthMs * Math.max(this.#failures++ - PAUSE.growsAfter, 0)
    const ms = Math.min(PAUSE.minMs + growth, PAUSE.maxMs)
    await sleep(clock, ms * (0.5 + random.next()), { keepAlive: true })
    this.#pause = undefined
    this.#renewalWaits.clear()
  }

  /** Counts a call towards the burst limit, so that many simultaneous calls cannot starve the process's timers. */
  #countCall(weight: number): void {
    const first = this.#burst === 0
    this.#burst += weight
    if (!first) return
    void nextEventLoopTurn().then(() => {
      this.#burst = 0
    })
  }

  #try<T>(
    driver: Driver,
    attempt: (session: Session) => { value: T } | 'retry',
    absent: (() => T) | undefined,
  ): { value: T } | 'retry' {
    try {
      this.#session ??= this.#open(driver, absent === undefined)
      if (this.#session) return attempt(this.#session)
      return absent ? { value: absent() } : 'retry'
    } catch (error) {
      this.#session?.rollback()
      if (isBusy(error)) return 'retry'
      // A deleted file causes a variety of errors. Retry with the file that is now at the path.
      const code = sqliteCode(error) ?? sqliteCode((error as Error).cause)
      const unknown = error instanceof StoreError && error.effect === 'unknown'
      if (code !== null && !unknown && this.#isReplaced()) return this.#reopen()
      // The connection remains usable after a full disk. After any other SQLite error, open a new one.
      if (code !== null && code !== 'FULL') this.#closeSession()
      throw translateSqliteError(error, this.path, false)
    } finally {
      this.#session?.rollback()
    }
  }

  #open(driver: Driver, create: boolean): Session | undefined {
    const { path } = this
    const options = { path, driver, environment: this.#environment, observer: this.#observer }
    return Session.open({ ...options, keepJournalMode: this.#callerDriver !== undefined, create }) ?? undefined
  }

  #isReplaced(): boolean {
    try {
      return this.#session?.isCurrent() === false
    } catch {
      return false
    }
  }

  #reopen<T>(replaced?: () => T): { value: T } | 'retry' {
    this.#closeSession()
    return replaced ? { value: replaced() } : 'retry'
  }

  #closeSession(): void {
    const session = this.#session
    this.#session = undefined
    session?.rollback()
    try {
      session?.close()
    } catch {}
  }

  #getDriver(): Promise<Driver> {
    if (this.#callerDriver) return Promise.resolve(this.#callerDriver)
    this.#driver ??= loadDriver().catch((error: unknown) => {
      this.#driver = undefined
      throw error
    })
    return this.#driver
  }

  #cancelledError(tries: number, waitedMs: number, cause?: unknown): StoreError {
    if (tries === 0) return new StoreError('the call was cancelled before it began', 'none', { cause })
    return new LockedError(this.path, waitedMs, tries, cause)
  }
}
