import type { Clock } from '../../runtime/environment.js'
import type { AcquireOutcome, Cancellation, Claim } from '../../store.js'
import { awaitResponse, cancelledError, cancelledInFlightError, LazyAbortController } from '../../util/cancellation.js'
import { FenceTableLockedError, type QueueEntry, type QueueTurn, type WaitQueue } from './backend.js'
import { FenceRows } from './fence-rows.js'
import { HeldLock, type HeldLocks } from './held-locks.js'
import type { AcquireRequest, AcquireResult, Lock } from './operations.js'
import type { Session } from './session.js'

/** How long to wait for a reply after the caller cancels, so that a late grant can be released. */
const LINGER_MS = 1_000
/** How often to check for a stalled session while an expired lease or an unanswered request is being released. */
const STALL_CHECK_MS = 1_100
/** To name a holder, PostgreSQL scans all locks. A store with more than this many does without the name. */
const MAX_LOCKS_FOR_LOOKUP = 2_000
const RECALLED = 'a handover replaced the release'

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
    { session, isReserved, send, token }: QueueTurn,
    signal: Cancellation,
  ): Promise<Extract<AcquireOutcome, { kind: 'granted' | 'held' }>> {
    const held = new HeldLock(claim, lock, session, this.#clock.now())
    this.#heldLocks.add(held)
    const covered = session.coverTtl(claim.ttlMs)
    const request = this.#prepareRequest(claim, held, isReserved)
    const write = () => send?.(request, signal) ?? session.submit(session.operations.acquire, request, signal)
    const answered = token ? useToken(held, token, signal) : this.#writeFence(held, signal, write)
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

  #prepareRequest({ label, fenceFloor }: Claim, { session, lock }: HeldLock, hasReservation: boolean): AcquireRequest {
    session.setLabel(label)
    const wantsHolder = this.#heldLocks.size <= MAX_LOCKS_FOR_LOOKUP
    return { id: lock.id, floor: fenceFloor, hasReservation, wantsHolder, label: session.label, leaseLabel: label }
  }

  /**
   * Replaces the unsent release of `held` with one statement that also makes a waiter's attempt. Resolves when the
   * release has ended, to `null` if the attempt is still to be made. Returns `null` if a handover is not possible.
   */
  takeOver(
    held: HeldLock,
    claim: Claim,
    entry: QueueEntry,
    signal: Cancellation,
  ): Promise<AcquireResult | null> | null {
    const { session, lock, recall, releasing } = held
    const send = this.#queue.handoverTo?.(entry)
    if (!send || !releasing || !recall || recall.aborted || entry.session !== session) return null
    if (this.#mustNotWait(session) || this.#fenceRows.isSuspect(session, lock) || session.coverTtl(claim.ttlMs))
      return null
    const next = new HeldLock(claim, lock, session, this.#clock.now())
    let outcome: AcquireResult | null = null
    held.handOver = async () => {
      const result = await send(this.#prepareRequest(claim, next, true), signal).catch((error) => {
        if (session.hasEnded) throw error
        if (error instanceof FenceTableLockedError) this.#fenceRows.noteConflict(session, lock)
        // The waiter's own attempt reports the error.
        return null
      })
      if (result?.kind === 'held') {
        outcome = result
        return result.isReleased === true
      }
      if (!result || signal.aborted || this.#heldLocks.at(lock) !== held) return null
      this.#heldLocks.remove(held)
      this.#heldLocks.add(next)
      this.#heldLocks.grant(next, result.fence)
      outcome = result
      return true
    }
    recall.abort(RECALLED)
    const getOutcome = () => outcome
    return releasing.then(getOutcome, getOutcome)
  }

  /** Ensures that later fencing tokens of the key exceed `floor`. */
  raiseFence(held: HeldLock, floor: bigint, signal: Cancellation): Promise<void> {
    const { session, lock } = held
    const write = () => session.submit(session.operations.raiseFence, { id: lock.id, floor }, signal)
    return this.#writeFence(held, signal, write)
  }

  #writeFence<Result>(held: HeldLock, signal: Cancellation, write: () => Promise<Result>): Promise<Result> {
    return this.#fenceRows.write(held, this.#mustNotWait(held.session), signal, write)
  }

  #mustNotWait(session: Session): boolean {
    const lockWaitMs = session.operations.fenceRows?.lockWaitMs ?? 0
    return session.tolerableDelayMs < lockWaitMs && this.#heldLocks.hasLiveLease(session)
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
    const startedAt = this.#clock.now()
    this.endIfStalled(session)
    held.recall = this.#queue.hasWaiters(lock) ? new LazyAbortController() : null
    try {
      await (held.fence === null ? this.#watchForStall(held, held.settled) : held.settled)
      if (this.#heldLocks.at(lock) !== held) return false
      const wasHeld = await this.#sendRelease(held, held.recall ?? undefined).catch(async (error) => {
        if ((error as Error).cause !== RECALLED) throw error
        return (await held.handOver?.()) ?? this.#sendRelease(held)
      })
      if (wasHeld) this.#queue.noteRelease?.(held, startedAt)
      this.#heldLocks.remove(held)
      return wasHeld
    } catch (error) {
      held.releasing = null
      throw error
    }
  }

  #sendRelease({ lock, session, label }: HeldLock, signal?: Cancellation): Promise<boolean> {
    const request = { ...lock, hasLocalWaiters: this.#queue.hasWaiters(lock), leaseLabel: label }
    return session.submit(session.operations.release, request, signal)
  }

  /** Releases a lease that was not renewed in time. */
  async expire(held: HeldLock): Promise<void> {
    const released = this.release(held).catch(() => this.#heldLocks.expireAgain(held))
    await this.#watchForStall(held, released)
  }

  /** The session may stall before `work` has ended, and there may be no other call to notice it. */
  #watchForStall(held: HeldLock, work: Promise<unknown>): Promise<unknown> {
    const { session, lock } = held
    const check = (): void => {
      if (this.#heldLocks.at(lock) === held && !this.endIfStalled(session))
        timer = this.#clock.timer(STALL_CHECK_MS, check)
    }
    let timer = this.#clock.timer(STALL_CHECK_MS, check)
    return work.finally(() => timer.cancel())
  }

  /** Ends a stalled session, whose locks are in an unknown state, unless that would end a valid lease. */
  endIfStalled(session: Session): boolean {
    if (!session.isStalled || this.#heldLocks.hasLiveLease(session)) return false
    session.end(new Error('the server stopped responding'))
    return true
  }
}

async function useToken(
  { session, lock }: HeldLock,
  { fence, isRecent }: NonNullable<QueueTurn['token']>,
  signal: Cancellation,
): Promise<AcquireResult> {
  if (signal.aborted) throw cancelledError(signal)
  const isHeld = isRecent || (await session.submit(session.operations.check, lock, signal))
  return isHeld ? { kind: 'granted', fence } : { kind: 'held' }
}

const awaitWithLinger = <T>(clock: Clock, work: Promise<T>, signal: Cancellation): Promise<T> =>
  new Promise((resolve, reject) => {
    const abort = () => clock.timer(LINGER_MS, () => reject(cancelledInFlightError(signal)))
    signal.addEventListener('abort', abort)
    work.then(resolve, reject).finally(() => signal.removeEventListener('abort', abort))
  })
