import type { StoreError } from '../../../errors.js'
import { type Clock, sleep, type Timer } from '../../../runtime/environment.js'
import type { Claim, ClaimRef } from '../../../store.js'
import { backoff } from '../../../util/backoff.js'
import { LazyAbortController } from '../../../util/cancellation.js'
import { queueEntryTtl } from '../../shared/options.js'
import type { QueueEntry, QueueTurn, ReleasedLease, Waiter, WaitQueue } from '../../sql-session/backend.js'
import { STALL_MS } from '../../sql-session/channel.js'
import type { Lock } from '../../sql-session/operations.js'
import type { SessionSettings } from '../../sql-session/options.js'
import type { Session } from '../../sql-session/session.js'
import { EarlyToken } from './early-token.js'
import { inspectWait, interrupt, isLockFree, relabel, release, waitForLock, waitForToken } from './queries.js'
import { needsMark } from './reader-marks.js'
import type { WaitConnections } from './wait-connections.js'

class MysqlQueueEntry implements QueueEntry {
  readonly owner: string
  readonly lock: Lock
  readonly leaseLabel: string | undefined
  readonly ttlMs: number
  readonly queueEntryTtlMs: number
  readonly #queue: KeyQueue
  readonly #shared: Session
  hint: () => void = () => {}
  isNext = false
  until: number
  timer: Timer | undefined

  constructor({ owner, label, ttlMs }: Claim, queue: KeyQueue, shared: Session, now: number) {
    this.owner = owner
    this.lock = queue.lock
    this.leaseLabel = label
    this.#queue = queue
    this.#shared = shared
    this.ttlMs = ttlMs
    this.queueEntryTtlMs = queueEntryTtl(ttlMs)
    this.until = now + this.queueEntryTtlMs
  }

  get session(): Session {
    const { connection } = this.#queue
    return this.isNext && connection?.state === 'granted' ? connection.session : this.#shared
  }

  takeTurn(claim: Claim): QueueTurn {
    const { connection } = this.#queue
    const isReserved = connection?.state === 'granted'
    const token = isReserved && connection.token?.take(claim)
    const turn = { session: this.session, isReserved, ...(token && { token }) }
    this.isNext = false
    return turn
  }
}

/** The local waiters for one key. A single connection waits for all of them, and the first receives the lock. */
interface KeyQueue {
  readonly lock: Lock
  readonly entries: Set<MysqlQueueEntry>
  /** `null` while the key is polled, or a connection is being opened for it. */
  connection: WaitingConnection | null
  /** The shared connection that was in use before `connection` began to wait. */
  shared: Session
  /** Resolves when `GET_LOCK` has been sent. */
  sent: Promise<void>
}

/** One `GET_LOCK` call, until a waiter takes the lock or the queue gives the connection up. */
interface WaitingConnection {
  readonly session: Session
  state: 'blocked' | 'granted'
  /** Resolves to whether `GET_LOCK` succeeded. */
  readonly reply: Promise<boolean>
  readonly token: EarlyToken | null
  /** The label for which the lock was requested. */
  leaseLabel: string | undefined
}

/** The `GET_LOCK` timeout in seconds. No value means "forever" on every server version. */
const WAIT_S = 1_000_000
/** How long a call waits for a step that continues without it. Less at a distance, where it has no time to spare. */
const GRACE_MS = 500
const DONE = Promise.resolve()
/** Limits the attempts to interrupt a wait before its connection is closed instead. */
const CANCEL_WAIT = { attempts: 5, everyMs: 20 }
/** The polling interval grows with the number of keys, and after failures. */
const POLL = { baseMs: 50, capMs: 1_000, msPerKey: 0.25 }

/**
 * The server queues connections that block in `GET_LOCK`, so each awaited key takes a connection, and the lease stays
 * on it. If no connection is available, the key is polled on the shared connection until one is.
 */
export class MysqlWaitQueue implements WaitQueue {
  readonly #settings: SessionSettings
  readonly #clock: Clock
  readonly #getSession: (preferred: Session | null) => Promise<Session>
  readonly #connections: WaitConnections
  readonly #entries = new Map<string, MysqlQueueEntry>()
  readonly #queues = new Map<string, KeyQueue>()
  /** Queues without a connection, oldest first. */
  readonly #polled = new Set<KeyQueue>()
  readonly #listeners = new Set<Waiter>()
  #pollTimer: Timer | undefined
  #pollFailures = 0

  constructor(
    settings: SessionSettings,
    shared: (preferred: Session | null) => Promise<Session>,
    connections: WaitConnections,
  ) {
    this.#settings = settings
    this.#clock = settings.environment.clock
    this.#getSession = shared
    this.#connections = connections
  }

  findEntry({ owner }: ClaimRef): MysqlQueueEntry | undefined {
    return this.#entries.get(owner)
  }

  hasWaiters({ id }: Lock): boolean {
    return this.#queues.has(id)
  }

  async join(claim: Claim, lock: Lock, session: Session): Promise<MysqlQueueEntry> {
    const known = this.#queues.get(lock.id)
    const queue = known ?? { lock, entries: new Set(), connection: null, shared: session, sent: DONE }
    const entry = new MysqlQueueEntry(claim, queue, session, this.#clock.now())
    queue.entries.add(entry)
    this.#entries.set(entry.owner, entry)
    this.#scheduleExpiry(entry)
    if (!known) {
      this.#queues.set(lock.id, queue)
      this.#wait(queue)
      // Opening a connection to a distant server can take longer than the call may.
      await this.#awaitBriefly(queue.sent, session)
    }
    return entry
  }

  leave(entry: MysqlQueueEntry): void {
    const queue = this.#queues.get(entry.lock.id)
    const [first] = queue?.entries ?? []
    if (!this.#remove(entry) || !queue?.connection) return
    const { session, state, reply, leaseLabel } = queue.connection
    // The connection keeps waiting for the remaining entries, unless it already has the lock for this one. In that case
    // an acquisition may be in flight and will be released, so the others must queue again.
    if (queue.entries.size > 0 && !(state === 'granted' && first === entry)) return
    this.#replaceConnection(queue)
    const cancelled = state === 'granted' ? Promise.resolve() : this.#cancelWait(session, reply)
    // Always release: an interrupted GET_LOCK can return NULL even though it took the lock.
    cancelled
      .then(() => session.submit(release, { ...entry.lock, leaseLabel }))
      .then(
        () => session.removeRef(),
        (error) => this.#abandon(session, error),
      )
  }

  /** The lease keeps the connection that waited for it, so the remaining waiters need another. */
  markAcquired(entry: MysqlQueueEntry, session: Session): void {
    const queue = this.#queues.get(entry.lock.id)
    // Acquired by polling. The queue may have been given a connection meanwhile.
    if (queue?.connection?.session !== session) return this.leave(entry)
    if (!this.#remove(entry)) return
    session.removeRef()
    this.#replaceConnection(queue)
  }

  /** Takes the connection from the queue. Any remaining waiters start again on another. */
  #replaceConnection(queue: KeyQueue): void {
    queue.connection = null
    if (queue.entries.size > 0) this.#wait(queue)
  }

  noteRelease(lease: ReleasedLease, heldAt: number): void {
    this.#queues.get(lease.lock.id)?.connection?.token?.noteRelease(lease, heldAt)
  }

  leaveAll(session: Session): void {
    for (const queue of [...this.#queues.values()]) if (queue.connection?.session === session) this.#dropQueue(queue)
  }

  listen(waiter: Waiter): () => void {
    this.#listeners.add(waiter)
    this.#schedulePoll()
    return () => this.#listeners.delete(waiter)
  }

  async refresh(entry: MysqlQueueEntry): Promise<void> {
    const queue = this.#queues.get(entry.lock.id)
    const [first] = queue?.entries ?? []
    if (!queue || first !== entry) return
    await this.#awaitBriefly(queue.sent, queue.shared)
    if (!queue.connection) {
      queue.shared = await this.#getSession(null)
      return this.#pollQueue(queue, queue.shared)
    }
    // The waiter's previous attempt to use the lock may have failed.
    if (queue.connection.state === 'granted') return this.#wakeFirst(queue)
    return this.#checkBlocked(queue, queue.connection)
  }

  /** A blocked connection sends nothing, so the shared connection checks that it is still waiting. */
  async #checkBlocked(queue: KeyQueue, connection: WaitingConnection): Promise<void> {
    const { session, reply } = connection
    const shared = await this.#getSession(null)
    if (queue.connection?.session !== session || queue.connection.state === 'granted') return
    // Whatever broke the shared connection has probably broken this one, which the server may still keep in its queue.
    if (shared !== queue.shared) return this.#abandon(session, new Error('the shared connection was replaced'))
    const state = await shared.submit(inspectWait, { id: queue.lock.id, pid: session.server.pid })
    if (state === 'gone') return session.end(new Error('the waiting connection no longer exists on the server'))
    if (state === 'waiting') return
    // The lock is free or already ours, so the grant should be on its way.
    const isSilent = () => queue.connection === connection && connection.state === 'blocked'
    const abandon = () => isSilent() && this.#abandon(session, new Error('the waiting connection stopped responding'))
    this.#clock.timer(STALL_MS + shared.distanceMs, abandon, { afterIo: true })
    await this.#awaitBriefly(reply, shared)
  }

  /**
   * Ends a waiting connection, which has no lease, on the server as well. If the network has dropped it silently, the
   * server would grant it the lock and leave it there until the idle timeout.
   */
  async #abandon(session: Session, error: unknown): Promise<void> {
    if (session.hasEnded) return
    session.end(error)
    try {
      const shared = await this.#getSession(null)
      // After a restart or a failover, the ID may belong to another client.
      const { pid, incarnation } = session.server
      if (shared.server.incarnation === incarnation) await shared.run({ text: `KILL ${pid}` })
    } catch {
      // The connection has usually closed already.
    }
  }

  #awaitBriefly(reply: Promise<unknown>, { distanceMs }: Session): Promise<void> {
    return new Promise((resolve) => {
      const done = (): void => {
        timer.cancel()
        resolve()
      }
      const timer = this.#clock.timer(Math.max(GRACE_MS - distanceMs, 0), done, { keepAlive: true, afterIo: true })
      reply.then(done, done)
    })
  }

  close(): void {
    this.#pollTimer?.cancel()
    this.#polled.clear()
    for (const { entries } of this.#queues.values()) entries.clear()
    for (const { timer } of this.#entries.values()) timer?.cancel()
    this.#entries.clear()
    this.#queues.clear()
    this.#listeners.clear()
  }

  /** Waits on a connection if one is available. Otherwise polls, and returns `false`. */
  #wait(queue: KeyQueue): boolean {
    const [first] = queue.entries
    const reserved = this.#connections.reserve(first?.ttlMs ?? 0)
    if (!reserved) {
      this.#startPolling(queue)
      return false
    }
    this.#polled.delete(queue)
    queue.sent = reserved.then(
      (session) => this.#block(queue, session),
      () => {
        this.#connections.backOff()
        this.#startPolling(queue)
      },
    )
    return true
  }

  async #block(queue: KeyQueue, session: Session): Promise<void> {
    const [first] = queue.entries
    if (!first) return session.removeRef()
    first.isNext = false
    void session.coverTtl(first.ttlMs)
    let onSent = (): void => {}
    const sent = new Promise<void>((resolve) => {
      onSent = resolve
    })
    const { leaseLabel } = first
    const lock = { ...queue.lock, leaseLabel }
    const token = EarlyToken.isPossible(session, this.#settings) ? new EarlyToken(session, this.#settings) : null
    const reply = token
      ? waitForToken(session, lock, WAIT_S, onSent).then((fence) => {
          token.fence = fence
          if (fence !== null) return true
          return queue.connection?.session === session && session.submit(session.operations.check, lock)
        })
      : waitForLock(session, lock, WAIT_S, onSent)
    queue.connection = { session, state: 'blocked', reply, token, leaseLabel }
    reply.then(
      (hasLock) => {
        if (queue.connection?.session !== session) return
        // An interrupted wait may still have taken the lock. Closing the connection releases it.
        if (!hasLock) return session.end(new Error('the wait for the lock was interrupted'))
        queue.connection.state = 'granted'
        this.#connections.resetBackoff()
        this.#wakeFirst(queue)
      },
      (error) => queue.connection?.session === session && session.end(error),
    )
    // Until GET_LOCK is sent, a later waiter could overtake this one.
    await this.#awaitBriefly(sent, session)
  }

  /** Wakes the first waiter once the connection has the lock. */
  #wakeFirst(queue: KeyQueue): void {
    const [first] = queue.entries
    const { connection, lock } = queue
    if (connection?.state !== 'granted' || !first || first.isNext) return
    const { session } = connection
    // The waiter for which the connection began to wait may have left.
    if (needsMark(first) !== needsMark(connection))
      session.submit(relabel, { ...lock, leaseLabel: first.leaseLabel }).catch((error) => session.end(error))
    connection.leaseLabel = first.leaseLabel
    first.isNext = true
    first.hint()
  }

  /** Interrupts a blocked `GET_LOCK`. Retries, because a `KILL QUERY` that arrives before it has no effect. */
  async #cancelWait(session: Session, reply: Promise<unknown>): Promise<void> {
    const shared = await this.#getSession(null)
    const hasReplied = reply.then(
      () => true,
      () => true,
    )
    // A lock that is granted meanwhile must not stay held until the shared connection has time for the statement.
    const unneeded = new LazyAbortController()
    void hasReplied.then(() => unneeded.abort('the wait has ended'))
    for (let attempt = 0; attempt < CANCEL_WAIT.attempts; attempt++) {
      await shared.submit(interrupt, session.server.pid, unneeded).catch((error: StoreError) => {
        if (!unneeded.aborted || error.effect !== 'none') throw error
      })
      const waited = sleep(this.#clock, CANCEL_WAIT.everyMs, { keepAlive: true }).then(() => false)
      if (await Promise.race([hasReplied, waited])) return
    }
    throw new Error('could not cancel the wait for the lock with KILL QUERY')
  }

  /** Removes all entries and wakes their waiters, so that they rejoin. */
  #dropQueue(queue: KeyQueue): void {
    this.#connections.backOff()
    const entries = [...queue.entries]
    queue.connection = null
    for (const entry of entries) this.#remove(entry)
    for (const { hint } of entries) hint()
  }

  #remove(entry: MysqlQueueEntry): boolean {
    if (this.#entries.get(entry.owner) !== entry) return false
    entry.timer?.cancel()
    this.#entries.delete(entry.owner)
    const queue = this.#queues.get(entry.lock.id)
    queue?.entries.delete(entry)
    if (queue?.entries.size === 0) {
      this.#queues.delete(entry.lock.id)
      this.#polled.delete(queue)
    }
    return true
  }

  #scheduleExpiry(entry: MysqlQueueEntry): void {
    entry.timer = this.#clock.timer(Math.max(0, entry.until - this.#clock.now()), () => {
      if (this.#clock.now() < entry.until) this.#scheduleExpiry(entry)
      else this.leave(entry)
    })
  }

  #startPolling(queue: KeyQueue): void {
    if (queue.entries.size > 0) this.#polled.add(queue)
    this.#schedulePoll()
  }

  #schedulePoll(): void {
    const keys = this.#polled.size + this.#listeners.size
    if (keys === 0 || this.#pollTimer) return
    const ms = Math.max(backoff(this.#pollFailures, 1, POLL), Math.min(keys * POLL.msPerKey, POLL.capMs))
    this.#pollTimer = this.#clock.timer(ms, () => void this.#poll())
  }

  async #poll(): Promise<void> {
    try {
      if (this.#polled.size + this.#listeners.size === 0) return
      const shared = await this.#getSession(null)
      for (const queue of this.#polled) if (!this.#wait(queue)) break
      await Promise.all([
        ...[...this.#polled].map((queue) => this.#pollQueue(queue, shared)),
        ...[...this.#listeners].map(async (waiter) => {
          if ((await shared.submit(isLockFree, waiter.lock)) && this.#listeners.has(waiter)) waiter.hint()
        }),
      ])
      this.#pollFailures = 0
    } catch {
      // The waiters' own attempts report the error.
      this.#pollFailures++
    } finally {
      this.#pollTimer = undefined
      this.#schedulePoll()
    }
  }

  async #pollQueue(queue: KeyQueue, shared: Session): Promise<void> {
    if (!(await shared.submit(isLockFree, queue.lock)) || queue.connection) return
    const [first] = queue.entries
    if (!first) return
    first.isNext = true
    first.hint()
  }
}
