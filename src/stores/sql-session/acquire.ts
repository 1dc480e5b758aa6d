import { StoreError } from '../../errors.js'
import type { Clock } from '../../runtime/environment.js'
import type { AcquireOutcome, Cancellation, Claim, ClaimRef } from '../../store.js'
import {
  awaitResponse,
  cancelledError,
  cancelledInFlightError,
  LazyAbortController,
  unlessAborted,
} from '../../util/cancellation.js'
import { skipsGrace } from '../../util/trial.js'
import { graceRefusal } from '../shared/grace-advice.js'
import { keyId } from '../shared/key-id.js'
import type { AbandonedLocks } from './abandoned-locks.js'
import type { QueueEntry, WaitQueue } from './backend.js'
import { type Backend, FenceTableLockedError } from './backend.js'
import type { HeldLock, HeldLocks } from './held-locks.js'
import type { LockManager } from './lock-manager.js'
import type { Lock, LockOf } from './operations.js'
import type { Session } from './session.js'
import { RefusalCheck } from './stuck-commits.js'

/** How soon a waiter tries again after it has found the fence table locked. */
const TABLE_LOCKED_RETRY_MS = 500

/** A waiter tries three times in its entry's lifetime, so that one lost attempt does not cost it its place. */
const refreshIntervalMs = ({ queueEntryTtlMs }: QueueEntry): number => Math.ceil(queueEntryTtlMs / 3)

const RELEASED_MEANWHILE = 'the owner was released'
const callId = ({ owner, key }: ClaimRef): string => `${owner} ${keyId(key)}`

/** Why an acquire request starts again. */
type Retry =
  /** This store's own release of the key has finished. */
  | 'key-released'
  /** An earlier request for the lock, by this owner or another local one, has failed or lost the lock. */
  | 'lock-gone'
  /** The request had no effect, because its session has stalled or ended, or must prepare the fence table again. */
  | 'request-failed'

interface AcquirerContext {
  readonly clock: Clock
  readonly backend: Backend
  readonly lockOf: LockOf
  readonly getSession: (signal: Cancellation, claim: Claim) => Promise<Session>
  readonly heldLocks: HeldLocks
  readonly abandoned: AbandonedLocks
  readonly locks: LockManager
  readonly queue: WaitQueue
}

/** Decides whether an acquire request is granted, refused or queued. */
export class Acquirer {
  readonly #clock: Clock
  readonly #backend: Backend
  readonly #lockOf: LockOf
  readonly #getSession: AcquirerContext['getSession']
  readonly #heldLocks: HeldLocks
  readonly #abandoned: AbandonedLocks
  readonly #locks: LockManager
  readonly #queue: WaitQueue
  readonly #refusals: RefusalCheck | null
  /** The wake-up callbacks of queued waiters, by owner token. */
  readonly #hints = new Map<string, () => void>()
  /** The calls in progress, by owner token and key. */
  readonly #calls = new Map<string, Set<LazyAbortController>>()

  constructor({ clock, backend, lockOf, getSession, heldLocks, abandoned, locks, queue }: AcquirerContext) {
    this.#clock = clock
    this.#backend = backend
    this.#lockOf = lockOf
    this.#getSession = getSession
    this.#heldLocks = heldLocks
    this.#abandoned = abandoned
    this.#locks = locks
    this.#queue = queue
    this.#refusals = backend.commitWatch && new RefusalCheck(backend.commitWatch, clock)
  }

  async acquire(claim: Claim, signal: Cancellation, timeoutMs: number | undefined): Promise<AcquireOutcome> {
    if (signal.aborted) throw cancelledError(signal)
    const id = callId(claim)
    const call = new LazyAbortController()
    const calls = this.#calls.get(id) ?? new Set()
    const abort = () => call.abort(signal.reason)
    this.#calls.set(id, calls.add(call))
    signal.addEventListener('abort', abort)
    try {
      const outcome = await this.#acquire(claim, call)
      if (outcome.kind === 'held') await this.#confirmRefusal(claim, call, timeoutMs)
      return outcome
    } catch (error) {
      if (!(error instanceof FenceTableLockedError)) throw error
      // A queue entry would make other callers see the key as held, although nobody can acquire it.
      const entry = this.#queue.findEntry(claim)
      if (entry) this.#queue.leave(entry)
      await this.#confirmRefusal(claim, call, timeoutMs)
      return { kind: 'not-ready', why: error.why, retryAfterMs: TABLE_LOCKED_RETRY_MS }
    } finally {
      signal.removeEventListener('abort', abort)
      calls.delete(call)
      if (calls.size === 0) this.#calls.delete(id)
    }
  }

  /** Drops the unsent requests of an owner that is being released, as it is after its call has timed out. */
  cancel(ref: ClaimRef): void {
    if (this.#calls.size > 0) for (const call of this.#calls.get(callId(ref)) ?? []) call.abort(RELEASED_MEANWHILE)
  }

  async #acquire(claim: Claim, signal: Cancellation): Promise<AcquireOutcome> {
    let hasFailed = false
    for (;;) {
      const result = await this.#attempt(claim, signal, hasFailed)
      if (typeof result !== 'string') return result
      if (result === 'request-failed') hasFailed = true
      else if (result === 'lock-gone') hasFailed = false
    }
  }

  /** After a failed request (`hasFailed`), another failure is final unless the session has merely stalled. */
  async #attempt(claim: Claim, signal: Cancellation, hasFailed: boolean): Promise<AcquireOutcome | Retry> {
    const session = await this.#getSession(signal, claim)
    if (session.preparing && !(await this.#awaitPreparation(session, signal, hasFailed))) return 'request-failed'
    const leftMs = graceLeftMs(session, claim, this.#clock.now())
    if (leftMs > 0) return graceRefusal(session.server, leftMs)
    const lock = this.#lockOf(claim.key)
    // A waiter can queue behind this store's own lost connection. Any other caller would take it for a holder.
    if (this.#abandoned.has(lock))
      await (claim.queue ? this.#abandoned.tryFree(lock, signal) : this.#abandoned.free(lock, signal))
    const held = this.#heldLocks.at(lock)
    if (held?.owner === claim.owner) return this.#repeatAcquire(held, claim, signal)
    // This store is already releasing the key, so wait for that instead of reporting it as held.
    if (held?.releasing && held.session.isUsable) {
      const result = await this.#followRelease(held, claim, session, signal)
      if (result) return result
    }
    if (held && !claim.queue) return this.#refuseLocally(held, signal)
    const entry = this.#queue.findEntry(claim)
    if (entry?.session.isUsable)
      return this.#acquireQueued(entry, claim, signal).catch((error) => this.#prepareAgain(session, error, hasFailed))
    // A queue entry on an unresponsive connection cannot advance.
    if (entry) this.#queue.leave(entry)
    if (held || this.#queue.hasWaiters(lock)) return this.#refuseOrEnqueue(claim, lock, session, held?.label, signal)
    try {
      const outcome = await this.#locks.acquire(claim, lock, { session, isReserved: false }, signal)
      return outcome.kind === 'held' ? this.#refuseOrEnqueue(claim, lock, session, outcome.holder, signal) : outcome
    } catch (error) {
      // A request that had no effect moves to another session if its own has stalled or ended.
      const hadNoEffect = error instanceof StoreError && error.effect === 'none' && !signal.aborted
      if (hadNoEffect && (session.isStalled || (session.hasEnded && !hasFailed))) return 'request-failed'
      return this.#prepareAgain(session, error, hasFailed)
    }
  }

  /** Takes the key over from a lease that is being released, or waits for that release. `null` if it has failed. */
  async #followRelease(
    held: HeldLock,
    claim: Claim,
    session: Session,
    signal: Cancellation,
  ): Promise<AcquireOutcome | Retry | null> {
    const { lock, releasing } = held
    const entry = this.#queue.findEntry(claim)
    if (entry) entry.until = this.#clock.now() + entry.queueEntryTtlMs
    else if (claim.queue && this.#queue.hasWaiters(lock))
      return this.#refuseOrEnqueue(claim, lock, session, held.label, signal)
    const takeover = entry && this.#locks.takeOver(held, claim, entry, signal)
    const result = takeover && (await unlessAborted(takeover, signal, cancelledInFlightError))
    if (result?.kind === 'granted') return { kind: 'granted', fence: result.fence, ttlMs: claim.ttlMs }
    if (result) return this.#refuseOrEnqueue(claim, lock, session, undefined, signal)
    await unlessAborted(Promise.allSettled([releasing]), signal)
    const next = this.#heldLocks.at(lock)
    if (next === held) return null
    // Handovers can follow each other without a pause, so a caller waits for only one.
    if (!next || next.fence === null || next.owner === claim.owner) return 'key-released'
    return this.#refuseOrEnqueue(claim, lock, session, next.label, signal)
  }

  /** Returns false if the session has ended, as an idle one does in a pause of this process, and another should try. */
  async #awaitPreparation(session: Session, signal: Cancellation, hasFailed: boolean): Promise<boolean> {
    try {
      await unlessAborted(Promise.resolve(session.preparing), signal)
      return true
    } catch (error) {
      if (hasFailed || !session.hasEnded || signal.aborted) throw error
      return false
    }
  }

  /** Has the session prepare the fence table again if that may cure a first failure. Otherwise throws `error`. */
  #prepareAgain(session: Session, error: unknown, hasFailed: boolean): Retry {
    if (hasFailed || !this.#backend.isFenceTableUnavailable(error)) throw error
    session.invalidatePreparation()
    return 'request-failed'
  }

  async #confirmRefusal(claim: Claim, signal: Cancellation, timeoutMs: number | undefined): Promise<void> {
    if (!this.#refusals) return
    try {
      const session = await this.#getSession(signal, claim)
      await awaitResponse(this.#refusals.assertCanCommit(session, timeoutMs), signal)
    } catch (error) {
      // The caller takes a failure without an effect to have left no queue entry.
      const entry = this.#queue.findEntry(claim)
      if (entry && error instanceof StoreError && error.effect === 'none') this.#queue.leave(entry)
      throw error
    }
  }

  /** Answers a caller that does not wait, while another owner of this store has the lock or has requested it. */
  async #refuseLocally(held: HeldLock, signal: Cancellation): Promise<AcquireOutcome | Retry> {
    const { session } = held
    if (held.releasing && !session.isUsable)
      throw new StoreError(`${session.location}: the server has not confirmed the key's previous release`, 'none')
    // The other request may yet fail, in which case nobody holds the key.
    if (held.fence === null) await unlessAborted(held.settled, signal)
    if (held.error instanceof FenceTableLockedError) throw held.error
    if (held.error) return 'lock-gone'
    return { kind: 'held', queued: false, ...(held.fence !== null && held.label && { holder: held.label }) }
  }

  /** Handles a repeated request from an owner that may already hold the lock. */
  async #repeatAcquire(held: HeldLock, claim: Claim, signal: Cancellation): Promise<AcquireOutcome | Retry> {
    // The lock may have been granted and the reply lost. Ending the session gives it up either way.
    if (this.#locks.endIfStalled(held.session)) return 'lock-gone'
    await unlessAborted(held.settled, signal, cancelledInFlightError)
    const { lock, fence } = held
    if (held.error instanceof FenceTableLockedError) throw held.error
    if (this.#heldLocks.at(lock) !== held) return 'lock-gone'
    if (held.isRevoked || held.releasing || fence === null) return { kind: 'held', queued: false }
    // A cancelled request leaves its queue entry behind. On MySQL, that entry's expiry would give up the lock.
    const entry = this.#queue.findEntry(claim)
    if (entry) this.#queue.markAcquired(entry, held.session)
    if (await this.#locks.confirm(held, claim.ttlMs, signal)) return { kind: 'granted', fence, ttlMs: claim.ttlMs }
    // The session has lost the lock, so the key may be free.
    return 'lock-gone'
  }

  async #acquireQueued(entry: QueueEntry, claim: Claim, signal: Cancellation): Promise<AcquireOutcome> {
    entry.until = this.#clock.now() + entry.queueEntryTtlMs
    if (!entry.isNext) await unlessAborted(this.#queue.refresh(entry), signal)
    // Let pending local operations finish. A handover notification can arrive before the reply to this store's own
    // release, and an attempt by a caller that is not queued may be about to fail.
    const held = this.#heldLocks.at(entry.lock)
    if (held?.fence === null) await unlessAborted(held.settled, signal, cancelledInFlightError)
    await held?.releasing?.catch(() => {})
    // An entry that has left the queue meanwhile must not use the reservation of the next one.
    if (entry.isNext && this.#queue.findEntry(claim) === entry && !this.#heldLocks.at(entry.lock)) {
      const turn = entry.takeTurn(claim)
      // On MySQL, an entry that expires gives up the lock, which must not happen while its grant may still be used.
      entry.until = this.#clock.now() + Math.max(claim.ttlMs, entry.queueEntryTtlMs)
      const outcome = await this.#locks.acquire(claim, entry.lock, turn, signal).finally(() => {
        entry.until = this.#clock.now() + entry.queueEntryTtlMs
      })
      if (outcome.kind === 'granted') this.#queue.markAcquired(entry, turn.session)
      if (outcome.kind !== 'held') return outcome
    }
    return {
      kind: 'held',
      queued: this.#queue.findEntry(claim) === entry,
      retryAfterMs: refreshIntervalMs(entry),
    }
  }

  async #refuseOrEnqueue(
    claim: Claim,
    lock: Lock,
    session: Session,
    holder: string | undefined,
    signal: Cancellation,
  ): Promise<AcquireOutcome> {
    const known = holder ? { holder } : {}
    if (!claim.queue) return { kind: 'held', queued: false, ...known }
    // A cancelled caller may already have called release(), so nothing would remove a new entry.
    if (signal.aborted) throw cancelledError(signal)
    let entry: QueueEntry
    try {
      // A request and its retry can both get here. With two entries, removing one would release the other's lock.
      entry =
        this.#queue.findEntry(claim) ?? (await awaitResponse(this.#queue.join(claim, lock, session, signal), signal))
    } catch (error) {
      // Queueing failed, but "held" is still a correct result, and the caller will retry.
      if (signal.aborted || !(error instanceof StoreError) || error.effect !== 'none') throw error
      return { kind: 'held', queued: false, ...known }
    }
    // If the waiter lost an earlier entry with its connection, move its callback to the new one.
    const hint = this.#hints.get(claim.owner)
    if (hint) this.#attachHint(entry, hint)
    return { kind: 'held', queued: true, retryAfterMs: refreshIntervalMs(entry), ...known }
  }

  /** Calls `hint` when the owner reaches the front of the queue, even if its entry is replaced meanwhile. */
  listen(entry: QueueEntry, hint: () => void): () => void {
    this.#hints.set(entry.owner, hint)
    this.#attachHint(entry, hint)
    return () => void (this.#hints.get(entry.owner) === hint && this.#hints.delete(entry.owner))
  }

  #attachHint(entry: QueueEntry, hint: () => void): void {
    entry.hint = () => this.#hints.get(entry.owner) === hint && hint()
    if (entry.isNext) hint()
  }
}

const graceLeftMs = ({ server }: Session, claim: Claim, now: number): number =>
  skipsGrace(claim) ? 0 : server.readyAt - now
