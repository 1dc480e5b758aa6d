import { StoreError } from '../../../errors.js'
import type { Clock, Timer } from '../../../runtime/environment.js'
import type { Cancellation, Claim, ClaimRef } from '../../../store.js'
import { shareWhilePending } from '../../../util/async.js'
import { backoff } from '../../../util/backoff.js'
import { queueEntryTtl } from '../../shared/options.js'
import type { HandOver, QueueEntry, QueueTurn, Waiter, WaitQueue } from '../../sql-session/backend.js'
import type { HeldLocks } from '../../sql-session/held-locks.js'
import type { AcquireRequest, Lock, TurnResult } from '../../sql-session/operations.js'
import type { Session } from '../../sql-session/session.js'
import { isServerLimit, sqlStateOf } from '../errors.js'
import { type Join, Joins } from './joins.js'
import { clearQueues, inspectLock, type LockState, leaveQueue, passTurn, type QueuePosition } from './queries.js'

/**
 * How long each waiter has to take a free key before the next one may try. The waiter may be paused, or may be waiting
 * for another key with the same queue ID. A healthy one needs up to four of its own round trips.
 */
const HANDOVER_MS = 1_000
/** Polling intervals. Waiters at the front poll more often, because a holder that dies sends no notification. */
const POLL_MS = { next: 100, others: 1_000 }
const CLEAR_RETRY_MS = 500
/** Tickets are millisecond timestamps that wrap around at 2^31. */
const TICKET_MASK = 0x7fff_ffff

class PostgresQueueEntry implements QueueEntry {
  readonly owner: string
  readonly lock: Lock
  readonly session: Session
  readonly queueEntryTtlMs: number
  readonly #send: HandOver
  hint: () => void = () => {}
  /** 0 while the entry has no ticket on the server. */
  ticket = 0
  /** Settles when no statement that changes `ticket` is pending. */
  settled: Promise<unknown> = Promise.resolve()
  isNext = false
  /** The number of waiters ahead of this one. */
  rank = Number.POSITIVE_INFINITY
  /** When the key was first seen to be free, or `null` while it is held. */
  freeAt: number | null = null
  until: number

  constructor({ owner, ttlMs }: Claim, lock: Lock, session: Session, now: number, send: HandOver) {
    this.#send = send
    this.owner = owner
    this.lock = lock
    this.session = session
    this.queueEntryTtlMs = queueEntryTtl(ttlMs)
    this.until = now + this.queueEntryTtlMs
  }

  wake(): void {
    this.isNext = true
    this.hint()
  }

  takeTurn(): QueueTurn {
    this.isNext = false
    return { session: this.session, isReserved: true, send: this.#send }
  }
}

/**
 * A wait queue whose entries are shared advisory locks, numbered by arrival time. Entries disappear with their session,
 * and all clients can read their order from `pg_locks`. A release notifies the first waiter; polling detects a holder
 * that has died.
 */
export class PostgresWaitQueue implements WaitQueue {
  readonly #clock: Clock
  readonly #getSession: (session: Session | null) => Promise<Session>
  readonly #heldLocks: HeldLocks
  readonly #joins: Joins
  /** Entries by owner token. */
  readonly #entries = new Map<string, PostgresQueueEntry>()
  /** Entries by lock ID, in arrival order. */
  readonly #queues = new Map<string, Set<PostgresQueueEntry>>()
  readonly #listeners = new Set<Waiter>()
  /** The locks whose queues each session is about to clear again. */
  readonly #uncleared = new Map<Session, Map<string, Lock>>()
  #timer: Timer | undefined
  #failures = 0
  #nextPollAt = Number.POSITIVE_INFINITY

  constructor(clock: Clock, getSession: (preferred: Session | null) => Promise<Session>, heldLocks: HeldLocks) {
    this.#heldLocks = heldLocks
    this.#joins = new Joins(clock)
    this.#clock = clock
    this.#getSession = getSession
  }

  findEntry({ owner }: ClaimRef): PostgresQueueEntry | undefined {
    return this.#entries.get(owner)
  }

  hasWaiters({ id }: Lock): boolean {
    return this.#queues.has(id)
  }

  async join(claim: Claim, lock: Lock, session: Session, signal: Cancellation): Promise<PostgresQueueEntry> {
    const send: HandOver = (request, call) => this.#sendTurn(entry, request, false, call)
    const entry = new PostgresQueueEntry(claim, lock, session, this.#clock.now(), send)
    this.#entries.set(entry.owner, entry)
    const queue = this.#queues.get(lock.id)
    if (queue) queue.add(entry)
    else this.#queues.set(lock.id, new Set([entry]))
    session.addRef()
    // The holder may release the key before this entry is visible, and then sends no notification.
    let isFree = false
    const [first] = queue ?? []
    const isBehindLocal = first?.session === session && first.ticket !== 0
    const expectsHandover = isBehindLocal && this.#heldLocks.at(lock)?.session === session
    entry.settled = this.#joins.add(session, lock, expectsHandover, signal).then((result) => {
      isFree = result.isFree && !isBehindLocal
      entry.ticket = result.ticket
    })
    try {
      await entry.settled
    } catch (error) {
      this.#remove(entry)
      // The statement checks for room in the lock table before it takes a ticket.
      if (sqlStateOf((error as Error).cause) && !isServerLimit(error)) void this.#clear(session, lock)
      throw error
    }
    this.#schedulePoll(isFree ? 0 : POLL_MS.next)
    return entry
  }

  leave(entry: PostgresQueueEntry): void {
    const { lock, session, settled } = entry
    if (!this.#remove(entry)) return
    const leave = (): void => {
      const { ticket } = entry
      if (ticket === 0) return
      session.submit(leaveQueue, { ...lock, ticket }).catch(() => this.#clear(session, lock))
      // If this fails, the next waiter finds the free key by polling.
      session.submit(passTurn, lock).catch(() => {})
    }
    settled.then(leave).catch(() => {})
  }

  /**
   * Follows a failed statement. Tickets survive a rollback, and one without a waiter would make the key look held for
   * as long as the session lasts. The session's other waiters for the key lose theirs too, and join again.
   */
  async #clear(session: Session, lock: Lock): Promise<void> {
    const cleared = this.#withTickets(session, lock)
    try {
      await session.submit(clearQueues, lock)
    } catch (error) {
      if (session.isUnused) session.end(error)
      if (!session.hasEnded) this.#clearLater(session, lock)
      return
    }
    for (const entry of this.#withTickets(session, lock)) {
      // A newer ticket may have been taken after the statement.
      if (cleared.has(entry)) entry.ticket = 0
      this.leave(entry)
      entry.hint()
    }
  }

  #clearLater(session: Session, lock: Lock): void {
    const locks = this.#uncleared.get(session) ?? new Map<string, Lock>()
    if (locks.size === 0)
      this.#clock.timer(CLEAR_RETRY_MS, () => {
        this.#uncleared.delete(session)
        for (const each of locks.values()) void this.#clear(session, each)
      })
    this.#uncleared.set(session, locks.set(lock.id, lock))
  }

  #withTickets(session: Session, { id }: Lock): Set<PostgresQueueEntry> {
    return new Set([...(this.#queues.get(id) ?? [])].filter((each) => each.session === session && each.ticket !== 0))
  }

  handoverTo(entry: PostgresQueueEntry): HandOver | null {
    const [first] = this.#queues.get(entry.lock.id) ?? []
    if (first !== entry || entry.ticket === 0) return null
    // The successor's token waits for the standby, which a release must not.
    if (entry.session.server.isSynchronous) return null
    return (request, signal) => this.#sendTurn(entry, request, true, signal)
  }

  async #sendTurn(
    entry: PostgresQueueEntry,
    request: AcquireRequest,
    isHandover: boolean,
    signal: Cancellation,
  ): Promise<TurnResult> {
    const { session, lock, ticket } = entry
    const { turn } = session.operations
    // Entries can share a ticket, so removing one twice would remove another.
    if (!turn || this.#entries.get(entry.owner) !== entry)
      throw new StoreError(`${session.location}: the waiter has left the queue`, 'none')
    let joins: readonly Join[] = []
    const collectJoins = (): number => {
      joins = this.#joins.collect(session, lock)
      return joins.length
    }
    const onQueueCleared = (): void => {
      for (const each of this.#withTickets(session, lock)) if (this.#remove(each)) each.hint()
      entry.ticket = 0
    }
    const turnRequest = { ...request, ...lock, ticket, isHandover, collectJoins, onQueueCleared }
    const answered = session.submit(turn, turnRequest, signal).then((result) => {
      for (const join of joins) join.resolve({ ticket: result.newTicket, isFree: false })
      if (result.kind !== 'granted') return result
      entry.ticket = 0
      this.#remove(entry)
      return result
    })
    entry.settled = answered.catch(() => this.#joins.send(session, lock, joins))
    return answered
  }

  #remove(entry: PostgresQueueEntry): boolean {
    if (this.#entries.get(entry.owner) !== entry) return false
    this.#entries.delete(entry.owner)
    const queue = this.#queues.get(entry.lock.id)
    queue?.delete(entry)
    if (queue?.size === 0) this.#queues.delete(entry.lock.id)
    entry.session.removeRef()
    return true
  }

  leaveAll(session: Session): void {
    for (const entry of [...this.#entries.values()]) {
      if (entry.session === session && this.#remove(entry)) entry.hint()
    }
  }

  markAcquired(entry: PostgresQueueEntry): void {
    this.leave(entry)
  }

  /** Handles the notification that a releasing holder sends to the first waiter. */
  handleNotification(payload: string): boolean {
    const [, id = '', ticket] = /^turn (-?\d+) (\d+)$/.exec(payload) ?? []
    if (ticket === undefined) return false
    // Waiters that joined in the same millisecond share a ticket. Wake only the first.
    for (const entry of this.#queues.get(id) ?? [])
      if (entry.ticket === Number(ticket)) {
        entry.wake()
        break
      }
    return true
  }

  listen(waiter: Waiter): () => void {
    this.#listeners.add(waiter)
    this.#schedulePoll(POLL_MS.next)
    return () => this.#listeners.delete(waiter)
  }

  /** Refreshes all entries at once. Concurrent calls share one refresh. */
  readonly refresh = shareWhilePending(() => this.#refresh())

  close(): void {
    this.#timer?.cancel()
    this.#entries.clear()
    this.#queues.clear()
    this.#listeners.clear()
  }

  async #refresh(): Promise<void> {
    const now = this.#clock.now()
    for (const entry of [...this.#entries.values()]) if (now >= entry.until) this.leave(entry)
    const waiters: readonly Waiter[] = [...this.#entries.values(), ...this.#listeners]
    const locks = new Map(waiters.map(({ lock }) => [lock.id, lock]))
    // The state of a key that this store has is known, and a poll would delay its release.
    for (const lock of locks.values()) {
      if (!this.#heldLocks.at(lock)?.session.isUsable) continue
      locks.delete(lock.id)
      for (const [rank, entry] of [...(this.#queues.get(lock.id) ?? [])].entries()) {
        entry.rank = rank
        entry.freeAt = null
      }
    }
    if (locks.size === 0) return
    const [first] = this.#entries.values()
    const session = await this.#getSession(first?.session ?? null)
    const states = await Promise.all(
      [...locks.values()].map(async (lock) => [lock.id, await session.submit(inspectLock, lock)] as const),
    )
    for (const [id, state] of states) this.#updateRanks(id, state)
    const free = new Set(states.filter(([, { holderPid }]) => holderPid === null).map(([id]) => id))
    for (const { lock, hint } of [...this.#listeners]) if (free.has(lock.id)) hint()
  }

  #updateRanks(id: string, { holderPid, waiters }: LockState): void {
    const isFree = holderPid === null
    const now = this.#clock.now()
    const local = [...(this.#queues.get(id) ?? [])].filter(({ ticket }) => ticket !== 0)
    const [first] = local
    const before = first ? waiters.filter((waiter) => isBefore(waiter, first)).length : 0
    for (const [index, entry] of local.entries()) {
      entry.rank = before + index
      entry.freeAt = isFree ? (entry.freeAt ?? now) : null
      if (entry.freeAt !== null && now - entry.freeAt >= entry.rank * HANDOVER_MS) entry.wake()
      else entry.isNext = false
    }
  }

  /** Schedules a poll in `ms`, unless one is due sooner. */
  #schedulePoll(ms: number): void {
    const at = this.#clock.now() + ms
    if (at >= this.#nextPollAt) return
    this.#nextPollAt = at
    this.#timer?.cancel()
    this.#timer = this.#clock.timer(ms, () => {
      this.#nextPollAt = Number.POSITIVE_INFINITY
      void this.refresh()
        .then(
          () => 0,
          () => this.#failures + 1,
        )
        .then((failures) => {
          this.#failures = failures
          if (this.#entries.size + this.#listeners.size === 0) return
          const isNext = this.#listeners.size > 0 || this.#entries.values().some(({ rank }) => rank <= 1)
          this.#schedulePoll(
            isNext ? backoff(failures, 1, { baseMs: POLL_MS.next, capMs: POLL_MS.others }) : POLL_MS.others,
          )
        })
    })
  }
}

/** Orders waiters by ticket, allowing for wraparound, and then by backend process ID. */
function isBefore(other: QueuePosition, { ticket, session }: PostgresQueueEntry): boolean {
  if (other.ticket === ticket) return other.pid < session.server.pid
  return ((ticket - other.ticket) & TICKET_MASK) < TICKET_MASK / 2
}
