import type { Clock, Timer } from '../../../runtime/environment.js'
import type { ClaimRef, HeldRef } from '../../../store.js'
import { resultWithin } from '../../../util/within.js'
import { type ConnectionPool, type ExtraPool, onReturn, type PooledConnection } from '../client.js'
import { claimId } from '../dialect.js'
import { afterHooks } from './hooks.js'
import { OPEN_TIMEOUT_MS, type Opening, openExtra } from './open-extra-connection.js'
import type { PoolHealth } from './pool-health.js'

/** How long work waits for one source of connections before it considers the other. */
const PATIENCE = { timeoutShare: 1 / 8, maxMs: 100 }
/** When an unanswered attempt to connect is joined by another, which should still serve the waiting call. */
const NEXT_ATTEMPT = { timeoutShare: 1 / 3, minMs: 500, maxMs: 2_000 }
const RETRY_MS = 1_000
/** The connection outlasts its last use by one or two periods, so that a series of short leases opens it once. */
const CHECK_MS = 250

/** Resolves with nothing if the connection was no longer wanted when its turn came. */
type Source<Reply> = (isWanted: () => boolean) => Promise<PooledConnection<Reply> | undefined>

/**
 * One connection outside the application's pool, on which holders keep and end their leases while that pool is full.
 * Keeping one of the pool's own connections instead would block a pool of one, and `pool.end()`.
 */
export class ExtraConnection<Reply> {
  readonly #shared: ConnectionPool<Reply>
  readonly #health: PoolHealth<Reply>
  readonly #clock: Clock
  /** The expiry times of the leases that have been renewed since the connection was opened. */
  readonly #leases = new Map<string, number>()
  readonly #renewals: (() => void)[] = []
  readonly #others: (() => void)[] = []
  /** Present once its connection has answered a statement. */
  #pool: ExtraPool<Reply> | undefined
  #opening: Opening<Reply> | undefined
  #timer: Timer | undefined
  /** The number of calls of `borrow()` that have not settled. */
  #borrowers = 0
  #isBusy = false
  #usedAt = 0
  #retryAt = Number.NEGATIVE_INFINITY
  #isClosed = false

  constructor(shared: ConnectionPool<Reply>, health: PoolHealth<Reply>, clock: Clock) {
    this.#shared = shared
    this.#health = health
    this.#clock = clock
  }

  /** Resolves with this connection or one from the pool, whichever is ready first. Rejects with the pool's error. */
  borrow(fromPool: Source<Reply>, timeoutMs: number, isRenewal: boolean): Promise<PooledConnection<Reply>> {
    return new Promise((resolve, reject) => {
      let timer: Timer | undefined
      let isWanted = true
      let hasAskedPool = false
      let extra: Promise<void> | undefined
      this.#borrowers++
      const stop = () => {
        if (isWanted) this.#borrowers--
        isWanted = false
        timer?.cancel()
      }
      const accept = (connection: PooledConnection<Reply> | undefined) => {
        if (!connection || !isWanted) return connection?.release()
        stop()
        resolve(connection)
      }
      const askExtra = () => {
        extra ??= this.#checkOut(() => isWanted, timeoutMs, isRenewal).then((connection) => {
          extra = undefined
          accept(connection)
          if (isWanted) askPool()
        })
      }
      const askPool = () => {
        if (hasAskedPool) return
        hasAskedPool = true
        void fromPool(() => isWanted).then(accept, async (error: unknown) => {
          // A pool may limit the length of its queue, or the time in it.
          if (this.#shared.isFull()) askExtra()
          await extra
          stop()
          reject(error)
        })
      }
      const ask = (hasWaited: boolean) => {
        const isFull = this.#shared.isFull()
        if (isFull && (hasWaited || this.#pool)) askExtra()
        if (!isFull || !this.#pool) askPool()
        timer = this.#clock.timer(Math.min(timeoutMs * PATIENCE.timeoutShare, PATIENCE.maxMs), () => ask(true))
      }
      ask(false)
    })
  }

  onRenewed(held: HeldRef): void {
    if (this.#pool) this.#leases.set(claimId(held), this.#clock.now() + held.ttlMs)
  }

  onRelease(ref: ClaimRef): void {
    if (this.#pool) this.#leases.delete(claimId(ref))
  }

  close(): void {
    this.#isClosed = true
    this.#opening?.cancel()
    if (!this.#isBusy) this.#end()
  }

  async #checkOut(
    isWanted: () => boolean,
    timeoutMs: number,
    isRenewal: boolean,
  ): Promise<PooledConnection<Reply> | undefined> {
    if (this.#isBusy) await new Promise<void>((resolve) => (isRenewal ? this.#renewals : this.#others).push(resolve))
    this.#isBusy = true
    if (isWanted() && !this.#isClosed && this.#clock.now() >= this.#retryAt) {
      const connection = await this.#connect(timeoutMs).catch(() => undefined)
      if (connection) return onReturn(connection, () => this.#admitNext(isRenewal))
      this.#retryAt = this.#clock.now() + RETRY_MS
      this.#end()
    }
    this.#admitNext(isRenewal)
    return undefined
  }

  async #connect(timeoutMs: number): Promise<PooledConnection<Reply> | undefined> {
    const connection = (await this.#reuse()) ?? (await this.#open(timeoutMs))
    this.#timer ??= this.#clock.timer(CHECK_MS, () => this.#closeIfUnused())
    return connection
  }

  async #reuse(): Promise<PooledConnection<Reply> | undefined> {
    if (!this.#pool?.idleCount()) return undefined
    const connection = await this.#pool.checkOut()
    return (await this.#health.isResponsive(connection)) ? connection : void connection.discard()
  }

  async #open(timeoutMs: number): Promise<PooledConnection<Reply> | undefined> {
    // A lost connection is replaced from the pool's current settings, whose password may have changed.
    this.#end()
    if (this.#isClosed) return undefined
    this.#opening = openExtra(
      this.#clock,
      Math.min(Math.max(timeoutMs * NEXT_ATTEMPT.timeoutShare, NEXT_ATTEMPT.minMs), NEXT_ATTEMPT.maxMs),
      {
        create: () => this.#shared.createExtra?.(OPEN_TIMEOUT_MS),
        checkOut: (pool) => this.#checkOutTested(pool),
        isWanted: () => this.#borrowers > 0,
        hasEnded: () => this.#shared.hasEnded?.() === true,
      },
    )
    const opened = await this.#opening.result
    this.#opening = undefined
    if (!opened) return undefined
    const { pool, connection } = opened
    this.#pool = connection.isBusy?.() ? { ...pool, end: () => afterHooks(this.#clock, connection, pool.end) } : pool
    return connection
  }

  async #checkOutTested(pool: ExtraPool<Reply>): Promise<PooledConnection<Reply> | undefined> {
    // The driver's timeout does not cover the application's hooks.
    const opening = this.#health.checkOut(pool)
    const connection = await resultWithin(this.#clock, OPEN_TIMEOUT_MS, opening)
    if (!connection) {
      opening.then((late) => late.discard()).catch(() => {})
      return void pool.abort?.()
    }
    // A pooler accepts a client even if it has no server connection for it.
    if (!(await resultWithin(this.#clock, OPEN_TIMEOUT_MS, connection.query([{ text: 'SELECT 1' }]))))
      return void connection.discard()
    return connection
  }

  /** Renewals alternate with other work, so that neither starves. */
  #admitNext(wasRenewal: boolean): void {
    this.#usedAt = this.#clock.now()
    const next = (wasRenewal && this.#others.shift()) || this.#renewals.shift() || this.#others.shift()
    this.#isBusy = next !== undefined
    next?.()
    if (this.#isClosed) this.#end()
  }

  #closeIfUnused(): void {
    const now = this.#clock.now()
    if (this.#shared.hasEnded?.()) this.#leases.clear()
    for (const [id, expiresAt] of this.#leases) {
      if (now < expiresAt) break
      this.#leases.delete(id)
    }
    if (this.#isBusy || this.#leases.size > 0 || now < this.#usedAt + CHECK_MS)
      this.#timer = this.#clock.timer(CHECK_MS, () => this.#closeIfUnused())
    else this.#end()
  }

  #end(): void {
    this.#timer?.cancel()
    this.#pool?.end()
    this.#leases.clear()
    this.#pool = this.#timer = undefined
  }
}
