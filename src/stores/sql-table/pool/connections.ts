import { StoreError } from '../../../errors.js'
import { type Clock, type Environment, sleep, type Timer } from '../../../runtime/environment.js'
import { deferred } from '../../../util/async.js'
import { errorMessage } from '../../../util/error-message.js'
import { formatMs, storeOption } from '../../../util/message-style.js'
import { markStaleConnection } from '../../../util/stale-connection.js'
import { markSilence, silenceError, slowLoginAdvice } from '../../../util/timeout-error.js'
import { type ConnectionPool, onReturn, type PooledConnection, type Query } from '../client.js'
import { isWrongServer, type TableBackend, type TableDialect } from '../dialect.js'
import { ConnectionLimit } from './connection-limit.js'
import { ExtraConnection } from './extra-connection.js'
import { HeldKeys } from './held-keys.js'
import { PoolHealth } from './pool-health.js'
import { StalledCommits } from './stalled-commits.js'

/** The timeout of work whose caller has none. It equals the core's longest default. */
export const DEFAULT_TIMEOUT_MS = 5_000
/** When overdue work frees its slot even though the limit on overdue work has been reached. */
const FORGET_MS = 60_000
/**
 * The pauses between attempts when the server refuses a pool's new connection. One of its open connections may become
 * free. The total is short, so that the caller receives the server's error rather than a timeout.
 */
const CONNECTION_RETRY_MS = [5, 10, 20, 40, 80, 160]

/** Housekeeping waits for at most ten round trips, which covers a run of `once()`, and for a release at most five. */
const IDLE_WAIT = { checks: 40, checksForRelease: 20, everyLatencies: 1 / 4 }

/** A statement that waits this long for a lock may outlast its call, so the following timeouts name the lock. */
const LONG_LOCK_WAIT = { minMs: 900, explainsMs: 3_000 }

const HELD_POOL_CHECK_MS = 500

export interface Task<T> {
  readonly isRenewal?: boolean | undefined
  /** Whether the task may use the extra connection, normally because a held lease or a running job depends on it. */
  readonly isForHolder?: boolean | undefined
  /**
   * Whether the task takes an idle connection untested. If that stays silent, no other connection is closed. The caller
   * must follow a late or failed task with an ordinary one.
   */
  readonly skipsPing?: boolean | undefined
  /** Read before each statement. */
  readonly timeoutMs?: number | undefined
  /** If this returns `false`, the task may fail instead of waiting for its turn. */
  isWanted?(): boolean
  /** Called when a connection is ready. Its statements must follow one another. */
  run(dialect: TableDialect): Promise<T>
  /** Called once, when the task has ended or is overdue. */
  onVacated?(): void
}

/** A task that occupies one of the limit's slots. */
interface RunningTask {
  /** Frees the slot of a task whose wait cannot be cancelled. */
  markOverdue(): void
  vacate(): void
}

const POOL_REMEDY = 'Take leases outside transactions, or give the store a pool of its own'
const describeFull = ({ size }: ConnectionPool<unknown>): string =>
  `the connection pool is exhausted (${size} of ${size} in use). ${POOL_REMEDY}`

/**
 * Runs a store's work on a bounded number of connections. Work waits here rather than in the pool's queue, where it
 * could be neither combined, dropped nor overtaken by a renewal.
 */
export class Connections<Reply = unknown> {
  readonly clock: Clock
  readonly stalledCommits: StalledCommits
  readonly extra: ExtraConnection<Reply> | undefined
  /** Present together with `extra`. */
  readonly heldKeys: HeldKeys | undefined
  /** Set from a grant until the next release, which follows soon if the work is brief. */
  expectsRelease = false
  readonly #backend: TableBackend<Reply>
  readonly #limit: ConnectionLimit
  readonly #health: PoolHealth<Reply>
  #nextReply: { readonly promise: Promise<void>; resolve(): void } | undefined
  #overdue = 0
  /** The number of tasks in the pool's queue, and of those that have one of its connections. */
  #waiting = 0
  #borrowed = 0
  #lockedAt = Number.NEGATIVE_INFINITY

  constructor(backend: TableBackend<Reply>, { clock, random }: Environment) {
    this.clock = clock
    this.#backend = backend
    const { pool } = backend.client
    this.#limit = new ConnectionLimit(pool)
    this.#health = new PoolHealth(clock, pool, this.#limit.size)
    this.extra = pool?.createExtra && !pool.isDedicated ? new ExtraConnection(pool, this.#health, clock) : undefined
    this.heldKeys = this.extra && new HeldKeys(clock)
    this.stalledCommits = new StalledCommits(backend, this, random.id())
  }

  /** The most tasks that run at once. */
  get size(): number {
    return this.#limit.size
  }

  /** The average duration of a statement. */
  get latencyMs(): number {
    return this.#health.latencyMs
  }

  /** Whether a connection is idle, and a second task could start while a first is stuck on it. */
  get canSkipPing(): boolean {
    return Boolean(this.#backend.client.pool?.idleCount()) && this.#limit.room >= 2
  }

  /** Whether the server has stopped answering. The pool may then be full, but that is not the cause of any delay. */
  get isServerSilent(): boolean {
    const { pool, isPoolHeld } = this.#backend.client
    return pool !== undefined && (this.#health.checkouts?.isSilent || (this.#health.isSilent && !isPoolHeld?.()))
  }

  onGrant(): void {
    this.expectsRelease = true
    this.#health.hasGranted = true
  }

  /** Resolves when the server next answers a statement. */
  nextReply(): Promise<void> {
    this.#nextReply ??= deferred()
    return this.#nextReply.promise
  }

  /**
   * Starts housekeeping once no task is running. It would otherwise take the idle connection between two statements of
   * a caller, who would then wait for a new one.
   */
  async whenIdle<T>(start: () => Promise<T>): Promise<T> {
    for (let checks = 0; this.#backend.client.pool && checks < IDLE_WAIT.checks; checks++) {
      await sleep(this.clock, this.latencyMs * IDLE_WAIT.everyLatencies, { keepAlive: true })
      if (this.#limit.isIdle && (!this.expectsRelease || checks >= IDLE_WAIT.checksForRelease)) break
    }
    return start()
  }

  /** Names a lock, the backend's own work, the server or the application's pool, if a call may be waiting for it. */
  explainTimeout(): string | undefined {
    if (this.clock.now() < this.#lockedAt + LONG_LOCK_WAIT.explainsMs)
      return ['another transaction has locked a lease table', this.#backend.lockHint].filter(Boolean).join('. ')
    const ownWork = this.#backend.explainTimeout?.()
    if (ownWork) return ownWork
    const { pool, isPoolExhausted } = this.#backend.client
    const { checkouts, repliedAt } = this.#health
    // The core has advice for a server that has never replied.
    if (this.isServerSilent)
      return repliedAt === undefined ? undefined : `the server is not answering${slowLoginAdvice()}`
    if (pool) {
      const isCause = !pool.isDedicated && pool.isFull() && this.#waiting > 0 && this.#borrowed < pool.size
      return isCause && !checkouts?.isLoggingIn ? describeFull(pool) : undefined
    }
    const isExhausted = isPoolExhausted()
    if (isExhausted) return `the connection pool is exhausted. ${POOL_REMEDY}`
    if (isExhausted === false) return undefined
    const guess = `if the server is responding, the client's connection pool may be exhausted. ${POOL_REMEDY}`
    if (repliedAt !== undefined) return guess
    const option = storeOption('connectTimeoutMs', 'connect-timeout')
    return `${guess}; if the server needs time to wake up, raise the store's ${option}`
  }

  /** Stops waiting for `work` if the application holds the whole pool, perhaps until that very work has ended. */
  unlessPoolHeld<T>(work: Promise<T>): Promise<T> {
    const { client, location } = this.#backend
    let timer: Timer
    const held = new Promise<never>((_, reject) => {
      const checkLater = () => {
        timer = this.clock.timer(HELD_POOL_CHECK_MS, () => {
          if (!client.isPoolHeld?.()) return checkLater()
          reject(new StoreError(`${location}: the connection pool is exhausted. ${POOL_REMEDY}`, 'none'))
        })
      }
      checkLater()
    })
    return Promise.race([work, held]).finally(() => timer.cancel())
  }

  async run<T>(task: Task<T>): Promise<T> {
    const { pool } = this.#backend.client
    let isVacated = false
    const onVacated = () => {
      if (isVacated) return
      isVacated = true
      task.onVacated?.()
    }
    try {
      return await (pool ? this.#runOnConnection(pool, task, onVacated) : this.#runOnClient(task, onVacated))
    } finally {
      onVacated()
    }
  }

  async #takeSlot(task: Task<unknown>, onOverdue: () => void, isNeeded = (): boolean => true): Promise<RunningTask> {
    const { isRenewal = false } = task
    if (!(await this.#limit.take(isRenewal, () => isNeeded() && task.isWanted?.() !== false)))
      throw new StoreError(`${this.#backend.location}: the request was cancelled before it was sent`, 'none')
    let state: 'running' | 'overdue' | 'vacated' = 'running'
    let forgetTimer: Timer | undefined
    const leave = (next: typeof state) => {
      if (state === 'running') this.#limit.free(isRenewal)
      this.#overdue += Number(next === 'overdue') - Number(state === 'overdue')
      state = next
    }
    const giveUp = (next: typeof state) => {
      leave(next)
      onOverdue()
    }
    return {
      markOverdue: () => {
        if (state === 'running' && this.#overdue < this.#limit.size) giveUp('overdue')
        forgetTimer ??= this.clock.timer(FORGET_MS, () => giveUp('vacated'))
      },
      vacate() {
        forgetTimer?.cancel()
        leave('vacated')
      },
    }
  }

  /** Calls `onLate` if `work` takes longer than the task's patience. */
  #watch<T>(task: Task<unknown>, work: Promise<T>, onLate: (waitedMs: number) => void): Promise<T> {
    const ms = this.#health.patienceMs(task.timeoutMs ?? DEFAULT_TIMEOUT_MS)
    const timer = this.clock.timer(ms, () => onLate(ms), { afterIo: true })
    return work.finally(() => timer.cancel())
  }

  async #runOnClient<T>(task: Task<T>, onOverdue: () => void): Promise<T> {
    const { query } = this.#backend.client
    const running = await this.#takeSlot(task, onOverdue)
    const send: Query<Reply> = (message) =>
      this.#retryIfFull(() => this.#send(query(message), task, running.markOverdue))
    try {
      return await task.run(this.#backend.dialect(send))
    } finally {
      running.vacate()
    }
  }

  async #borrow(pool: ConnectionPool<Reply>, task: Task<unknown>, onOverdue: () => void) {
    if (!this.extra || !task.isForHolder) return this.#checkOut(pool, task, await this.#takeSlot(task, onOverdue))
    const fromPool = async (isWanted: () => boolean) => {
      const running = await this.#takeSlot(task, onOverdue, isWanted)
      return isWanted() ? this.#checkOut(pool, task, running) : void running.vacate()
    }
    return this.extra.borrow(fromPool, task.timeoutMs ?? DEFAULT_TIMEOUT_MS, task.isRenewal === true)
  }

  async #checkOut(
    pool: ConnectionPool<Reply>,
    task: Task<unknown>,
    running: RunningTask,
  ): Promise<PooledConnection<Reply>> {
    const wasFull = pool.isFull() && !pool.isDedicated
    this.#waiting++
    try {
      const connection = await this.#retryIfFull(() => this.#awaitConnection(task, running))
      this.#borrowed++
      return onReturn(connection, () => {
        this.#borrowed--
        running.vacate()
      })
    } catch (cause) {
      running.vacate()
      // An error of the server or the network has a code, by which the dialect recognises it.
      const { code = 'POOL_' } = cause as { code?: string }
      if (!wasFull || !pool.isFull() || this.isServerSilent || !String(code).startsWith('POOL_')) throw cause
      throw markSilence(
        new Error(`${errorMessage(cause).replace(/\.$/, '')}; ${describeFull(pool)}`, { cause }),
        'explained',
      )
    } finally {
      this.#waiting--
    }
  }

  /** A task that waits for the store's own logins keeps its slot, because another task could do no better. */
  #awaitConnection(task: Task<unknown>, running: RunningTask): Promise<PooledConnection<Reply>> {
    const ms = this.#health.patienceMs(task.timeoutMs ?? DEFAULT_TIMEOUT_MS)
    const onLate = () => {
      if (this.#health.checkouts?.isLoggingIn) timer = this.clock.timer(ms, onLate, { afterIo: true })
      else running.markOverdue()
    }
    let timer = this.clock.timer(ms, onLate, { afterIo: true })
    return this.#health.borrow(task.isRenewal, task.skipsPing, task.timeoutMs).finally(() => timer.cancel())
  }

  async #runOnConnection<T>(pool: ConnectionPool<Reply>, task: Task<T>, onOverdue: () => void): Promise<T> {
    const runWith = (send: Query<Reply>, lent?: PooledConnection<Reply>) => task.run(this.#backend.dialect(send, lent))
    let connection: PooledConnection<Reply>
    try {
      connection = await this.#borrow(pool, task, onOverdue)
    } catch (error) {
      // The dialect explains the driver's errors.
      return runWith(() => Promise.reject(error))
    }
    let isUsable = true
    try {
      return await runWith(
        (message) =>
          new Promise((resolve, reject) => {
            const abandon = (waitedMs: number) => {
              isUsable = false
              reject(silenceError(`the server did not respond within ${formatMs(waitedMs)}`))
            }
            if (!isUsable) return reject(new Error('the connection was closed'))
            this.#send(connection.query(message), task, abandon, connection).then(resolve, reject)
          }),
        connection,
      )
    } catch (error) {
      if (!isWrongServer(error)) throw error
      // After a failover, only a new connection can reach the primary.
      this.#health.replaceAll()
      throw markStaleConnection(error as Error)
    } finally {
      if (isUsable && !this.#health.isOutdated(connection)) connection.release()
      else connection.discard()
    }
  }

  async #send(
    reply: Promise<Reply>,
    task: Task<unknown>,
    onSilence: (waitedMs: number) => void,
    connection?: PooledConnection<Reply>,
  ): Promise<Reply> {
    const sentAt = this.clock.now()
    const result = await this.#watch(task, reply, (waitedMs) => {
      if (task.skipsPing) return onSilence(waitedMs)
      this.#health.onSilence(sentAt, waitedMs)
      this.stalledCommits.onSilence(waitedMs)
      if (this.stalledCommits.isSynchronous) this.#health.replaceAll()
      onSilence(waitedMs)
    }).catch((error: unknown) => {
      const now = this.clock.now()
      if (now - sentAt >= LONG_LOCK_WAIT.minMs && this.#backend.isLockWait(error)) this.#lockedAt = now
      throw error
    })
    this.#nextReply?.resolve()
    this.#nextReply = undefined
    this.#health.onReply(sentAt, connection)
    return result
  }

  async #retryIfFull<T>(attempt: () => Promise<T>): Promise<T> {
    for (const pauseMs of CONNECTION_RETRY_MS) {
      try {
        return await attempt()
      } catch (error) {
        if (!this.#backend.isConnectionLimit(error)) throw error
      }
      await sleep(this.clock, pauseMs, { keepAlive: true })
    }
    return attempt()
  }
}
