import type { Clock, Timer } from '../../runtime/environment.js'
import type { AcquireOutcome, Cancellation, Claim, ClaimRef, Holding, Key, LossReason } from '../../store.js'
import { awaitResponse, cancelledInFlightError } from '../../util/cancellation.js'
import type { WaitQueue } from './backend.js'
import { FenceRows } from './fence-rows.js'
import type { Lock, Operation } from './operations.js'
import type { Session } from './session.js'

/** A lock that this store holds or has requested. */
export class HeldLock {
  readonly key: Key
  readonly owner: string
  readonly lock: Lock
  readonly session: Session
  readonly label: string | undefined
  /** Resolves when the acquire request and any record writes have completed or failed. Never rejects. */
  settled: Promise<unknown> = Promise.resolve()
  /** The error with which the acquire request failed. */
  error: unknown = null
  /** `null` until the server has granted the lock. */
  fence: bigint | null = null
  isRevoked = false
  /** The pending release, shared by concurrent callers. */
  releasing: Promise<boolean> | null = null
  since = 0
  /** The local time by which the holder considers the lease expired. */
  until: number
  /** Called when the lease is lost or revoked. */
  readonly listeners = new Set<() => void>()
  timer: Timer | undefined

  constructor({ key, owner, label, ttlMs }: Claim, lock: Lock, session: Session, now: number) {
    this.key = key
    this.owner = owner
    this.lock = lock
    this.session = session
    this.label = label
    this.until = now + ttlMs
  }

  /** Describes the lease for `inspect` and `list`. */
  holding(now: number): Holding {
    return {
      namespace: this.key.namespace,
      key: this.key.name,
      fence: this.fence ?? 0n,
      state: this.isRevoked ? 'revoked' : 'held',
      ...(this.label !== undefined && { label: this.label }),
      heldForMs: now - this.since,
      remainingMs: Math.max(0, this.until - now),
    }
  }
}

/**
 * A store's locks, by lock ID. Database locks are reentrant within a session, so this table is what excludes a second
 * caller on the same connection.
 */
export class HeldLocks {
  readonly #clock: Clock
  readonly #expired: (held: HeldLock) => void
  readonly #byLock = new Map<string, HeldLock>()
  /** `live` holds the granted leases that have not been seen to expire. */
  readonly #bySession = new WeakMap<Session, { readonly all: Set<HeldLock>; readonly live: Set<HeldLock> }>()
  /** The reasons why leases were lost, by owner token. Each is kept until the lease would have expired. */
  readonly #lost = new Map<string, LossReason>()

  constructor(clock: Clock, expired: (held: HeldLock) => void) {
    this.#clock = clock
    this.#expired = expired
  }

  at(lock: Pick<Lock, 'id'>): HeldLock | undefined {
    return this.#byLock.get(lock.id)
  }

  of({ owner }: ClaimRef, lock: Lock): HeldLock | undefined {
    const held = this.#byLock.get(lock.id)
    return held?.owner === owner ? held : undefined
  }

  /** Returns whether the lock has been neither lost nor given up. */
  isCurrent(held: HeldLock): boolean {
    return this.at(held.lock) === held && !held.releasing
  }

  get size(): number {
    return this.#byLock.size
  }

  all(): Iterable<HeldLock> {
    return this.#byLock.values()
  }

  add(held: HeldLock): void {
    this.#byLock.set(held.lock.id, held)
    if (!this.#bySession.has(held.session)) this.#bySession.set(held.session, { all: new Set(), live: new Set() })
    this.#bySession.get(held.session)?.all.add(held)
    held.session.addRef()
    this.#scheduleExpiry(held)
  }

  grant(held: HeldLock, fence: bigint): void {
    held.fence = fence
    held.since = this.#clock.now()
    this.#markLive(held)
  }

  #markLive(held: HeldLock): void {
    if (this.at(held.lock) === held) this.#bySession.get(held.session)?.live.add(held)
  }

  /** Extends the lease. Never shortens it. */
  extend(held: HeldLock, until: number): void {
    if (until > held.until) held.until = until
    this.#markLive(held)
  }

  remove(held: HeldLock): void {
    if (this.#byLock.get(held.lock.id) !== held) return
    this.#byLock.delete(held.lock.id)
    const index = this.#bySession.get(held.session)
    index?.all.delete(held)
    index?.live.delete(held)
    held.timer?.cancel()
    held.session.removeRef()
  }

  lose(held: HeldLock, reason: LossReason): void {
    this.remove(held)
    this.reportLoss(held, reason)
  }

  /** Wakes the holder and records the reason, which its next renewal returns. */
  reportLoss(held: HeldLock, reason: LossReason): void {
    if (held.fence === null) return
    this.#lost.set(held.owner, reason)
    this.#clock.timer(Math.max(0, held.until - this.#clock.now()), () => this.#lost.delete(held.owner))
    for (const listener of [...held.listeners]) listener()
  }

  loseAll(session: Session): void {
    for (const held of [...(this.#bySession.get(session)?.all ?? [])]) this.lose(held, 'session')
  }

  /** Returns the locks that the session has requested without an answer so far. */
  unanswered(session: Session): Lock[] {
    return [...(this.#bySession.get(session)?.all ?? [])].filter(({ fence }) => fence === null).map(({ lock }) => lock)
  }

  /** Returns whether the session has a granted lease that has not expired. */
  hasLiveLease(session: Session): boolean {
    const now = this.#clock.now()
    const live = this.#bySession.get(session)?.live
    for (const held of live ?? []) {
      if (now < held.until) return true
      live?.delete(held)
    }
    return false
  }

  reasonFor({ owner }: ClaimRef, lock: Lock): LossReason {
    return this.#lost.get(owner) ?? (this.#byLock.has(lock.id) ? 'taken' : 'missing')
  }

  /** Database locks have no TTL, so the store itself releases a lease that is not renewed. */
  #scheduleExpiry(held: HeldLock): void {
    held.timer = this.#clock.timer(Math.max(0, held.until - this.#clock.now()), () => {
      if (this.#clock.now() < held.until) this.#scheduleExpiry(held)
      else this.#expired(held)
    })
  }
}

/** How long to wait for a reply after the caller cancels, so that a late grant can be released. */
const LINGER_MS = 1_000
/** How often to check for a stalled session while an expired lease is being released. */
const STALL_CHECK_MS = 1_100
/** To name a holder, PostgreSQL scans all locks. A store with more than this many does without the name. */
const MAX_LOCKS_FOR_LOOKUP = 2_000
/** A lease is renewed with two thirds of its TTL left, so it survives a delay of one third. */
const TTLS_PER_DELAY = 3

/** Acquires, confirms and releases locks on the server, and keeps `HeldLocks` up to date. */
export class LockManager {
  readonly #clock: Clock
  readonly #heldLocks: HeldLocks
  readonly #queue: WaitQueue
  readonly #fenceRows: FenceRows

  constructor(clock: Clock, heldLocks: HeldLocks, queue: WaitQueue) {
    this.#clock = clock
    this.#heldLocks = heldLocks
    this.#queue = queue
    this.#fenceRows = new FenceRows(clock)
  }

  /** Takes the lock if it is free and either the queue is empty or the caller has a reservation. */
  async acquire(
    claim: Claim,
    lock: Lock,
    session: Session,
    hasReservation: boolean,
    signal: Cancellation,
  ): Promise<Extract<AcquireOutcome, { kind: 'granted' | 'held' }>> {
    const held = new HeldLock(claim, lock, session, this.#clock.now())
    this.#heldLocks.add(held)
    const covered = session.coverTtl(claim.ttlMs)
    session.setLabel(claim.label)
    const wantsHolder = this.#heldLocks.size <= MAX_LOCKS_FOR_LOOKUP
    const labels = { label: session.label, leaseLabel: claim.label }
    const request = { id: lock.id, floor: claim.fenceFloor, hasReservation, wantsHolder, ...labels }
    const answered = this.#writeFence(held, session.operations.acquire, request, signal)
    const pending = (covered ? answered.then((result) => covered.then(() => result)) : answered).then(
      (result) => {
        if (result.kind === 'granted') this.#heldLocks.grant(held, result.fence)
        else this.#heldLocks.remove(held)
        return result
      },
      (error) => {
        held.error = error
        this.#heldLocks.remove(held)
        throw error
      },
    )
    held.settled = pending.catch(() => {})
    const result = await awaitWithLinger(this.#clock, pending, signal)
    if (result.kind === 'granted') return { kind: 'granted', fence: result.fence, ttlMs: claim.ttlMs }
    const { holder } = result
    return { kind: 'held', queued: false, ...(holder && { holder }) }
  }

  /** Ensures that later fencing tokens of the key exceed `floor`. */
  raiseFence(held: HeldLock, floor: bigint, signal: Cancellation): Promise<void> {
    return this.#writeFence(held, held.session.operations.raiseFence, { id: held.lock.id, floor }, signal)
  }

  #writeFence<Request, Result>(
    held: HeldLock,
    write: Operation<Request, Result>,
    request: Request,
    signal: Cancellation,
  ): Promise<Result> {
    const { session } = held
    const lockWaitMs = session.operations.fenceRows?.lockWaitMs ?? 0
    const mustNotWait = session.shortestTtlMs < TTLS_PER_DELAY * lockWaitMs && this.#heldLocks.hasLiveLease(session)
    return this.#fenceRows.write(held, mustNotWait, signal, () => session.submit(write, request, signal))
  }

  /**
   * Extends the lease if the session still holds the lock. An open connection is not proof of that: a pooler or
   * `pg_advisory_unlock_all` may have released it.
   */
  async confirm(held: HeldLock, ttlMs: number, signal: Cancellation): Promise<boolean> {
    const { lock, session } = held
    const now = this.#clock.now()
    const covered = session.coverTtl(ttlMs)
    const isHeld = await awaitResponse(session.submit(session.operations.check, lock, signal), signal)
    if (covered && isHeld) await awaitResponse(covered, signal)
    // A lock stays in the table until its release has ended, which could otherwise free the next owner's lock.
    if (!isHeld && !held.releasing) this.#heldLocks.lose(held, 'missing')
    // If the lease expired during the check, its release has already been requested.
    if (!this.#heldLocks.isCurrent(held)) return false
    this.#heldLocks.extend(held, now + ttlMs)
    return true
  }

  /** Releases the lock and returns whether it was held. Concurrent calls share one request. */
  release(held: HeldLock): Promise<boolean> {
    held.releasing ??= this.#unlock(held)
    return held.releasing
  }

  async #unlock(held: HeldLock): Promise<boolean> {
    const { lock, session } = held
    this.endIfStalled(session)
    try {
      await held.settled
      if (this.#heldLocks.at(lock) !== held) return false
      const wasHeld = await session.submit(session.operations.release, {
        ...lock,
        hasLocalWaiters: this.#queue.hasWaiters(lock),
        leaseLabel: held.label,
      })
      this.#heldLocks.remove(held)
      return wasHeld
    } catch (error) {
      held.releasing = null
      throw error
    }
  }

  /** Releases a lease that was not renewed in time. */
  async expire(held: HeldLock): Promise<void> {
    const { session, lock } = held
    // The session may stall during the release, and there may be no other call to notice it.
    const check = (): void => {
      if (this.#heldLocks.at(lock) === held && !this.endIfStalled(session))
        timer = this.#clock.timer(STALL_CHECK_MS, check)
    }
    let timer = this.#clock.timer(STALL_CHECK_MS, check)
    await this.release(held).catch(() => {})
    timer.cancel()
  }

  /** Ends a stalled session, whose locks are in an unknown state, unless that would end a valid lease. */
  endIfStalled(session: Session): boolean {
    if (!session.isStalled || this.#heldLocks.hasLiveLease(session)) return false
    session.end(new Error('the server stopped responding'))
    return true
  }
}

const awaitWithLinger = <T>(clock: Clock, work: Promise<T>, signal: Cancellation): Promise<T> =>
  new Promise((resolve, reject) => {
    const abort = () => clock.timer(LINGER_MS, () => reject(cancelledInFlightError(signal)))
    signal.addEventListener('abort', abort)
    work.then(resolve, reject).finally(() => signal.removeEventListener('abort', abort))
  })
