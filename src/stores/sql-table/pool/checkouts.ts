/** Borrows a pool's connections while some logins may never be answered. Tested in `test/unit/sql-table`. */

import type { Clock, Timer } from '../../../runtime/environment.js'
import { formatMs } from '../../../util/message-style.js'
import { silenceError } from '../../../util/timeout-error.js'
import { resultWithin } from '../../../util/within.js'
import { type ConnectionPool, onReturn, type PooledConnection } from '../client.js'
import type { Login } from '../login.js'
import { afterHooks, HOOKS_MS } from './hooks.js'

const TICK_MS = 125
/** When a login is late. It must also have lasted some ticks, so that a pause of this process does not count. */
const LATE = { minMs: 750, inLatencies: 8, beforeFirstReplyMs: 1_500, ticks: 4 }
/**
 * Unless a statement has gone unanswered too, the server may only be busy with the logins of all its clients, as after
 * a restart. The first spare then waits for up to one default renewal interval, so that it queues behind theirs.
 */
const BUSY_SERVER_MS = 3_400
/** Logins follow each other quickly while that can still save a lease with the default TTL. Then the gap grows. */
const BACKOFF = { afterMs: 7_500, silenceShare: 1 / 4 }
/** When a login is closed at the latest, unless the pool allows it more time. */
const CLOSE = { afterMs: 120_000, afterOvertakenMs: 10_000 }

const loginTimeouts = new WeakSet<object>()

/** Whether a request was not sent because the server did not answer a login. */
export const isLoginTimeout = (error: unknown): boolean =>
  error instanceof Error && (loginTimeouts.has(error) || loginTimeouts.has(error.cause as object))

function loginTimeoutError(ms: number): Error {
  const error = silenceError(`the server is not answering: a login timed out after ${formatMs(ms)}`)
  loginTimeouts.add(error)
  return Object.assign(error, { code: 'ETIMEDOUT' })
}

/** What the store has learned from its statements. */
export interface Replies {
  readonly latencyMs: number
  readonly repliedAt: number | undefined
  /** When the store last gave up waiting for a reply. */
  readonly unansweredAt: number
}

interface Waiter<Reply> {
  /** Waiters and requests are numbered in one sequence. */
  readonly number: number
  readonly isRenewal: boolean
  /** How long it can wait for a server that may be busy. */
  readonly busyMs: number
  resolve(connection: PooledConnection<Reply>): void
  reject(error: unknown): void
}

interface Attempt {
  readonly login: Login
  readonly number: number
  readonly startedAt: number
  /** Whether it began while an earlier login was unanswered. */
  readonly followsSilence: boolean
  /** When the wait for the server began, which is after the lookup of its name. */
  sentAt: number
  ticks: number
  closeAt: number
  /** Whether a later login has been answered. */
  isOvertaken: boolean
  /** A `closing` login still has its place in the pool. One that is `aside` has given that up, but stays open. */
  state: 'new' | 'late' | 'closing' | 'aside'
}

/**
 * A login that begins during a failover may never be answered, but it looks like a slow one until a later login has
 * overtaken it. While work is waiting, a late login is therefore joined by spare ones, one at a time, and the work
 * takes the first connection that is ready. If there is no room, a late login other than the oldest gives up its place.
 *
 * Only a login that the pool begins at once is known to be the store's own. No other is ever touched.
 *
 * Any change must keep three rules:
 *
 * 1. A connection that the store opened but does not need, or no longer needs, goes back only when the application's
 *    queries on it have ended, or after a time limit. The store neither closes it nor sends it a statement.
 * 2. A renewal's patience depends on its call timeout, because a short lease cannot wait as long as a default one.
 * 3. A refused login either fails a waiter or delays the next login. Two refusals would otherwise restart each other.
 */
export class Checkouts<Reply> {
  readonly #pool: ConnectionPool<Reply>
  readonly #share: number
  readonly #replies: Replies
  readonly #clock: Clock
  /** Oldest first. */
  readonly #attempts = new Set<Attempt>()
  /** Connections that no work needs, but on which the application's queries are still running. */
  readonly #heldBack = new Set<PooledConnection<Reply>>()
  /** In the order in which they are served. */
  #waiters: Waiter<Reply>[] = []
  /** The number of connections that the store has borrowed or asked for, including its logins. */
  #used = 0
  #purging = 0
  #count = 0
  #timer: Timer | undefined
  /** The latest login, even if it has failed. */
  #newest: Attempt | undefined
  /** When a login was last refused without failing any work. */
  #refusedAt = Number.NEGATIVE_INFINITY

  constructor(pool: ConnectionPool<Reply>, share: number, replies: Replies, clock: Clock) {
    this.#pool = pool
    this.#share = share
    this.#replies = replies
    this.#clock = clock
  }

  /** Whether work is waiting for one of the store's own logins. */
  get isLoggingIn(): boolean {
    return this.#waiters.length > 0 && this.#attempts.size > 0
  }

  /** Whether a login is late, and nothing has been answered since it began. */
  get isSilent(): boolean {
    const { repliedAt = Number.NEGATIVE_INFINITY } = this.#replies
    return [...this.#attempts].some(
      (each) => isUnanswered(each) && each.startedAt >= repliedAt && each.login.stage() !== 'in-use',
    )
  }

  take(isRenewal: boolean, timeoutMs = BUSY_SERVER_MS): Promise<PooledConnection<Reply>> {
    // Another login would only run the application's listener again.
    const [heldBack] = this.#heldBack
    if (heldBack) this.#giveBack(heldBack)
    // By default, two timeouts are one renewal interval.
    const busyMs = isRenewal ? 2 * timeoutMs : BUSY_SERVER_MS
    return new Promise((resolve, reject) => {
      this.#enqueue({ number: this.#count++, isRenewal, busyMs, resolve, reject })
      this.#serve()
    })
  }

  /** Closes the pool's idle connections. Other work waits, because it would find the pool full for a moment. */
  purge(): void {
    for (let idle = this.#pool.idleCount(); idle > 0; idle--) {
      const discarded = this.#pool.checkOut().then((connection) => connection.discard())
      this.#purging++
      // The application may have taken the connection first.
      void resultWithin(this.#clock, TICK_MS, discarded).then(() => {
        this.#purging--
        this.#serve()
      })
    }
  }

  #enqueue(waiter: Waiter<Reply>): void {
    if (this.#waiters.push(waiter) > 1)
      this.#waiters.sort((a, b) => Number(b.isRenewal) - Number(a.isRenewal) || a.number - b.number)
  }

  #serve(): void {
    while (this.#waiters.length > 0 && this.#purging === 0 && this.#prepareRequest())
      this.#request(this.#waiters.shift() as Waiter<Reply>)
  }

  /** Returns whether the pool may be asked for a connection now. Makes room for that if necessary. */
  #prepareRequest(): boolean {
    if (this.#attempts.size === 0) return true
    const expected = this.#inState('new').length
    const needsLogin = this.#pool.idleCount() === 0
    const wouldBeSpare = needsLogin && this.#spareCount >= 0
    if ((needsLogin && this.#waiters.length <= expected) || (wouldBeSpare && this.#pool.neverWaits)) return false
    const isFull = this.#pool.isFull()
    const hasRoom = this.#used < this.#share && !isFull
    // A login that began in the pool's queue would not be recognised, so only the application is waited for there.
    const mayQueue = isFull && expected === 0 && this.#used < Math.min(this.#share, this.#pool.size)
    if (mayQueue && !this.isSilent) return true
    // A waiter needs no delay unless the server may be refusing logins. Each refusal would then start another at once.
    const mayRefuse = !this.#attempts.has(this.#newest as Attempt) || this.#clock.now() < this.#refusedAt + LATE.minMs
    if (hasRoom && !wouldBeSpare && !mayRefuse) return true
    if (needsLogin && !this.#isLoginDue()) return false
    if (wouldBeSpare && (this.#isCrowding || this.#mayBeBusy)) return mayQueue
    if (hasRoom) return true
    if (this.#inState('closing').length > 0) return false
    const [, secondOldest] = this.#inState('late').filter(({ login }) => login.stage() === 'login')
    if (!secondOldest) return mayQueue
    this.#withdraw(secondOldest)
    return this.#prepareRequest()
  }

  #inState(state: Attempt['state']): Attempt[] {
    return [...this.#attempts].filter((each) => each.state === state)
  }

  /** How many more logins have a place in the pool than there are waiters. */
  get #spareCount(): number {
    return [...this.#attempts].filter(isWanted).length - this.#waiters.length
  }

  /** Whether a spare login would take a place from the application. */
  get #isCrowding(): boolean {
    return !this.#pool.isDedicated && this.#pool.hasQueue?.() === true
  }

  get #mayBeBusy(): boolean {
    const { repliedAt, unansweredAt } = this.#replies
    const oldest = [...this.#attempts].find(isUnanswered)
    const since = this.#clock.now() - Math.min(BUSY_SERVER_MS, ...this.#waiters.map(({ busyMs }) => busyMs))
    return repliedAt !== undefined && !!oldest && oldest.sentAt > since && unansweredAt < Math.min(repliedAt, since)
  }

  #isLoginDue(): boolean {
    const [oldest, newest] = [[...this.#attempts].find(isUnanswered), this.#newest]
    if (!oldest || !newest) return true
    if (newest.state === 'new' && this.#attempts.has(newest)) return false
    const silentMs = newest.sentAt - oldest.sentAt
    const backoffMs = silentMs < BACKOFF.afterMs ? 0 : silentMs * BACKOFF.silenceShare
    // A server that has never replied may be waking up, and no lease depends on it.
    const gapMs = Math.max(this.#replies.repliedAt === undefined ? silentMs : backoffMs, LATE.minMs)
    return this.#clock.now() >= newest.sentAt + Math.min(gapMs, newest.login.maxGapMs)
  }

  /** If the pool begins a login, the waiter returns to the queue, so that it does not depend on that login. */
  #request(waiter: Waiter<Reply>): void {
    let attempt: Attempt | undefined
    const onLogin = (login: Login) => {
      attempt = this.#track(login)
      this.#enqueue(waiter)
    }
    const free = () => {
      if (attempt?.state !== 'aside') this.#used--
      this.#serve()
    }
    this.#used++
    this.#pool.checkOut(onLogin).then(
      (lent) => {
        const counted = onReturn(lent, free)
        const connection = lent.isBusy?.() ? { ...counted, release: () => this.#releaseWhenIdle(counted) } : counted
        if (attempt) this.#onAnswered(attempt, connection)
        else waiter.resolve(connection)
      },
      (error: unknown) => {
        if (attempt) this.#onFailed(attempt, error)
        else waiter.reject(error)
        free()
      },
    )
  }

  #track(login: Login): Attempt {
    const now = this.#clock.now()
    const attempt: Attempt = {
      login,
      number: this.#count++,
      startedAt: now,
      followsSilence: [...this.#attempts].some(isUnanswered),
      sentAt: now,
      ticks: 0,
      closeAt: now + Math.max(CLOSE.afterMs, login.timeoutMs() ?? 0),
      isOvertaken: false,
      state: 'new',
    }
    this.#newest = attempt
    this.#attempts.add(attempt)
    this.#tickLater()
    return attempt
  }

  #onAnswered(attempt: Attempt, connection: PooledConnection<Reply>): void {
    this.#attempts.delete(attempt)
    for (const earlier of this.#attempts) {
      if (earlier.number > attempt.number) break
      earlier.isOvertaken = true
      earlier.closeAt = Math.min(earlier.closeAt, this.#clock.now() + CLOSE.afterOvertakenMs)
    }
    if (!isWanted(attempt)) return connection.discard()
    const waiter = this.#waiters.shift()
    if (waiter) waiter.resolve(connection)
    else connection.release()
    this.#serve()
    if (this.#waiters.length > 0) return
    // They would hold up the application's `pool.end()`.
    for (const each of this.#attempts) if (isWithdrawable(each)) this.#withdraw(each)
  }

  #releaseWhenIdle(connection: PooledConnection<Reply>): void {
    if (this.#waiters.length > 0) return connection.release()
    this.#heldBack.add(connection)
    // The application may be awaiting `pool.end()`, which waits for this connection.
    afterHooks(this.#clock, connection, () => this.#giveBack(connection), { keepAlive: true })
  }

  #giveBack(connection: PooledConnection<Reply>): void {
    if (this.#heldBack.delete(connection)) connection.release()
  }

  #onFailed(attempt: Attempt, error: unknown): void {
    this.#attempts.delete(attempt)
    if (!isWanted(attempt)) return
    const timeoutMs = attempt.login.timeoutMs()
    // The driver's timer can fire slightly early.
    if (timeoutMs && this.#clock.now() - attempt.startedAt >= timeoutMs * 0.99) return this.#timeOut(attempt, timeoutMs)
    // The server may have refused a second connection only because the first is still open.
    const mayBeSlow = (each: Attempt) => each.number < attempt.number && isWanted(each) && !each.isOvertaken
    if (attempt.followsSilence && [...this.#attempts].some(mayBeSlow)) {
      this.#refusedAt = this.#clock.now()
      return
    }
    const index = this.#waiters.findLastIndex(({ number }) => number < attempt.number)
    if (index >= 0) this.#waiters.splice(index, 1)[0]?.reject(error)
  }

  /** Fails the work that has waited since before the login began. */
  #timeOut(attempt: Attempt, ms: number): void {
    for (const waiter of this.#waiters) if (waiter.number < attempt.number) waiter.reject(loginTimeoutError(ms))
    this.#waiters = this.#waiters.filter(({ number }) => number > attempt.number)
  }

  /** Frees the login's place in the pool. */
  #withdraw(attempt: Attempt): void {
    if (attempt.login.setAside?.()) {
      attempt.state = 'aside'
      this.#used--
    } else this.#abandon(attempt)
  }

  #abandon(attempt: Attempt): void {
    if (attempt.state !== 'aside') attempt.state = 'closing'
    attempt.login.close()
  }

  #tickLater(): void {
    const tick = () => {
      this.#timer = undefined
      for (const attempt of this.#attempts) this.#review(attempt)
      for (const each of [...this.#attempts].reverse())
        if (isWithdrawable(each) && this.#spareCount > 0 && (this.#isCrowding || this.#waiters.length === 0))
          this.#withdraw(each)
      this.#serve()
      if (this.#attempts.size > 0) this.#tickLater()
    }
    this.#timer ??= this.#clock.timer(TICK_MS, tick, { afterIo: true })
  }

  #review(attempt: Attempt): void {
    const now = this.#clock.now()
    const { login, startedAt } = attempt
    // A renewal gets a second lookup. More would only queue in the thread pool, ahead of the application's.
    if (login.stage() === 'lookup' && (attempt.followsSilence || !this.#waiters[0]?.isRenewal)) attempt.sentAt = now
    const patienceMs = this.#patienceMs(login) + (login.stage() === 'in-use' ? HOOKS_MS : 0)
    if (attempt.state === 'new' && ++attempt.ticks >= LATE.ticks && now >= attempt.sentAt + patienceMs)
      attempt.state = 'late'
    if (login.stage() === 'in-use') return
    const timeoutMs = login.timeoutMs() ?? CLOSE.afterMs
    // mysql2 would fail `pool.end()` if one of the pool's logins were closed.
    const holdsUpEnd = !login.setAside && this.#pool.hasEnded?.()
    if (isWanted(attempt) && now >= startedAt + timeoutMs) {
      this.#timeOut(attempt, timeoutMs)
      this.#withdraw(attempt)
    } else if (now >= attempt.closeAt) this.#abandon(attempt)
    else if (attempt.state === 'late' && (attempt.isOvertaken || holdsUpEnd)) this.#withdraw(attempt)
  }

  #patienceMs({ maxGapMs }: Login): number {
    const { repliedAt, latencyMs } = this.#replies
    if (repliedAt === undefined) return LATE.beforeFirstReplyMs
    return Math.min(Math.max(LATE.minMs, LATE.inLatencies * latencyMs), maxGapMs)
  }
}

const isWanted = ({ state }: Attempt): boolean => state === 'new' || state === 'late'
const isUnanswered = ({ state, isOvertaken }: Attempt): boolean => state !== 'new' && !isOvertaken
const isWithdrawable = (each: Attempt): boolean =>
  each.followsSilence && isWanted(each) && each.login.stage() !== 'in-use'
