import type { Clock } from '../../../runtime/environment.js'
import { resultWithin } from '../../../util/within.js'
import { IDLE_MS } from '../../shared/responsiveness.js'
import type { ConnectionPool, PooledConnection } from '../client.js'
import type { Login } from '../login.js'
import { Checkouts } from './checkouts.js'

const PING = { minMs: 400, inLatencies: 4 }
/**
 * How long a statement may go unanswered, if that is longer than its caller's timeout. The minimum exceeds MySQL's
 * shortest lock timeout of 1 s, so that a locked table is not taken for a dead connection.
 */
const PATIENCE = { minMs: 1_200, inLatencies: 4, maxBackoffMs: 30_000 }
/** The weight of a new sample in the average latency. */
const SMOOTHING = 1 / 8
const MIN_PURGE_GAP_MS = 1_000

/** Measures the server's latency, decides when a connection counts as dead, and keeps dead ones out of use. */
export class PoolHealth<Reply> {
  readonly checkouts: Checkouts<Reply> | undefined
  /** When the server last answered a statement. */
  repliedAt: number | undefined
  unansweredAt = Number.NEGATIVE_INFINITY
  /** Whether a lease has been granted since the last `replaceAll()`. */
  hasGranted = false
  readonly #clock: Clock
  readonly #pool: ConnectionPool<Reply> | undefined
  readonly #usedAt = new WeakMap<object, number>()
  /** The value of `#generation` when each connection was first requested. */
  readonly #generations = new WeakMap<object, number>()
  #generation = 0
  #latencyMs: number | undefined
  #purgedAt = Number.NEGATIVE_INFINITY
  /** The latest silence, and the patience for statements that follow it closely. */
  #silence = { at: Number.NEGATIVE_INFINITY, backoffMs: 0 }

  constructor(clock: Clock, pool: ConnectionPool<Reply> | undefined, share: number) {
    this.#clock = clock
    this.#pool = pool
    this.checkouts =
      pool && new Checkouts({ ...pool, checkOut: (onLogin) => this.checkOut(pool, onLogin) }, share, this, clock)
  }

  /** Whether a statement has gone unanswered since the last reply. */
  get isSilent(): boolean {
    return this.#silence.at > (this.repliedAt ?? Number.NEGATIVE_INFINITY)
  }

  /** The average duration of a statement. */
  get latencyMs(): number {
    return this.#latencyMs ?? 0
  }

  patienceMs(timeoutMs: number): number {
    const { at, backoffMs } = this.#silence
    const recentMs = this.#clock.now() < at + backoffMs ? backoffMs : 0
    return Math.max(timeoutMs, PATIENCE.minMs, PATIENCE.inLatencies * this.latencyMs, recentMs)
  }

  onReply(sentAt: number, connection: PooledConnection<unknown> | undefined): void {
    const now = this.#clock.now()
    this.repliedAt = now
    const previousMs = this.#latencyMs ?? now - sentAt
    this.#latencyMs = previousMs + (now - sentAt - previousMs) * SMOOTHING
    if (connection) this.#usedAt.set(connection.id, now)
  }

  /**
   * Connections rarely die alone, so the idle ones are closed too. If new ones are also silent, the server is slow
   * rather than unreachable. The patience then doubles, so that abandoned statements do not pile up on it.
   */
  onSilence(sentAt: number, waitedMs: number): void {
    this.unansweredAt = this.#clock.now()
    if (sentAt < this.#silence.at) return
    this.#silence = { at: this.#clock.now(), backoffMs: Math.min(2 * waitedMs, PATIENCE.maxBackoffMs) }
    this.purge()
  }

  /** Closes the pool's idle connections, unless that has just been done. */
  purge(): void {
    const now = this.#clock.now()
    if (now < this.#purgedAt + MIN_PURGE_GAP_MS) return
    this.#purgedAt = now
    this.checkouts?.purge()
  }

  /** Also marks the busy connections, so that the pool does not end up divided between two servers. */
  replaceAll(): void {
    this.#generation++
    // The gap spares the application's connections while no server is writable. After a grant, one probably is.
    if (this.hasGranted) this.#purgedAt = Number.NEGATIVE_INFINITY
    this.hasGranted = false
    this.purge()
  }

  isOutdated({ id }: PooledConnection<unknown>): boolean {
    return this.#generations.get(id) !== this.#generation
  }

  /** Takes a connection directly from a pool, without testing it. */
  async checkOut(pool: ConnectionPool<Reply>, onLogin?: (login: Login) => void): Promise<PooledConnection<Reply>> {
    const generation = this.#generation
    const wasIdle = pool.idleCount() > 0
    const connection = await pool.checkOut(onLogin)
    if (!this.#generations.has(connection.id)) this.#generations.set(connection.id, generation)
    // A connection that has just logged in, or that another caller has just returned, needs no ping.
    if (!wasIdle) this.#usedAt.set(connection.id, this.#clock.now())
    return connection
  }

  /** Pings a connection that has not been used for a while. */
  async isResponsive(connection: PooledConnection<unknown>): Promise<boolean> {
    const sentAt = this.#clock.now()
    if (sentAt < (this.#usedAt.get(connection.id) ?? Number.NEGATIVE_INFINITY) + IDLE_MS) return true
    const pingMs = Math.max(PING.minMs, PING.inLatencies * this.latencyMs)
    const ping = connection.query([{ text: 'SELECT 1' }]).then(Boolean, () => false)
    const hasSucceeded = await resultWithin(this.#clock, pingMs, ping)
    if (hasSucceeded) this.onReply(sentAt, connection)
    else if (hasSucceeded !== false) this.unansweredAt = this.#clock.now()
    return hasSucceeded === true
  }

  /** Takes a connection from the store's pool, and replaces it if it has died while it was idle. */
  async borrow(isRenewal = false, skipsPing = false, timeoutMs?: number): Promise<PooledConnection<Reply>> {
    const checkouts = this.checkouts as Checkouts<Reply>
    const connection = await checkouts.take(isRenewal, timeoutMs)
    // A pool's last connection is always tested, because a dead one would leave no room for a second attempt.
    if ((skipsPing && !this.#pool?.isFull()) || (await this.isResponsive(connection))) return connection
    this.purge()
    connection.discard()
    return checkouts.take(isRenewal, timeoutMs)
  }
}
