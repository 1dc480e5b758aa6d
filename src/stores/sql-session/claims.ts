import { StoreError } from '../../errors.js'
import { type Clock, sleep } from '../../runtime/environment.js'
import type { AcquireOutcome, Cancellation, Claim } from '../../store.js'
import { awaitResponse, cancelledError, cancelledInFlightError, unlessAborted } from '../../util/cancellation.js'
import { type Backend, LockedError } from './backend.js'
import type { Hold, Holds } from './holds.js'
import type { Keys } from './keys.js'
import type { Line, Place } from './line.js'
import type { Lock, LockOf } from './lock.js'
import type { Session } from './session.js'

/** A session that was ended is gone at the server after a moment. */
const GHOST = { lookEveryMs: 10, withinMs: 1_000 }
/** Asking holds up everything else on the connection, heartbeats too: so long nobody asks again. */
const LOCKED_MS = 500

/** What becomes of a claim: it is granted, refused, or has a place in line. */
export class Claims {
  readonly #clock: Clock
  readonly #backend: Backend
  readonly #lockOf: LockOf
  readonly #use: (signal: Cancellation) => Promise<Session>
  readonly #holds: Holds
  readonly #keys: Keys
  readonly #line: Line
  /** By owner: who waits for a turn. */
  readonly #hints = new Map<string, () => void>()
  #locked: { readonly why: string; readonly until: number } | null = null

  constructor(
    clock: Clock,
    backend: Backend,
    lockOf: LockOf,
    use: (signal: Cancellation) => Promise<Session>,
    books: { readonly holds: Holds; readonly keys: Keys; readonly line: Line },
  ) {
    this.#clock = clock
    this.#backend = backend
    this.#lockOf = lockOf
    this.#use = use
    this.#holds = books.holds
    this.#keys = books.keys
    this.#line = books.line
  }

  async acquire(claim: Claim, signal: Cancellation): Promise<AcquireOutcome> {
    try {
      return await this.#acquire(claim, signal)
    } catch (error) {
      if (!(error instanceof LockedError)) throw error
      this.#locked = { why: error.why, until: this.#clock.now() + LOCKED_MS }
      return { kind: 'not-ready', why: error.why, retryAfterMs: LOCKED_MS }
    }
  }

  async #acquire(claim: Claim, signal: Cancellation, isAgain = false): Promise<AcquireOutcome> {
    const session = await this.#use(signal)
    if (session.preparing) await unlessAborted(session.preparing, signal)
    const leftMs = session.life.readyAt - this.#clock.now()
    if (leftMs > 0) return { kind: 'not-ready', why: session.life.why, retryAfterMs: Math.ceil(leftMs) }
    const lock = this.#lockOf(claim.key)
    const hold = this.#holds.at(lock)
    if (hold?.owner === claim.owner) return this.#again(hold, claim, signal)
    const lockedMs = (this.#locked?.until ?? 0) - this.#clock.now()
    if (this.#locked && lockedMs > 0)
      return { kind: 'not-ready', why: this.#locked.why, retryAfterMs: Math.ceil(lockedMs) }
    // Our own, and on its way back to the server: as good as free.
    if (hold?.letGo && hold.session.isUsable) {
      await unlessAborted(
        hold.letGo.catch(() => {}),
        signal,
      )
      if (this.#holds.at(lock) !== hold) return this.#acquire(claim, signal, isAgain)
    }
    const place = this.#line.placeOf(claim)
    if (place?.session.isUsable) return this.#turn(place, claim, signal)
    // In the line of a connection that does not answer nobody gets on.
    if (place) this.#line.leave(place)
    if (hold || this.#line.isAwaited(lock)) return this.#refuse(claim, lock, session, hold?.label, signal)
    try {
      const outcome = await this.#keys.take(claim, lock, session, false, signal)
      return outcome.kind === 'held' ? this.#refuse(claim, lock, session, outcome.holder, signal) : outcome
    } catch (error) {
      if (isAgain || !this.#backend.lacksFences(error)) throw error
      session.prepareAnew()
      return this.#acquire(claim, signal, true)
    }
  }

  /** Asked again by whoever may have it already. */
  async #again(hold: Hold, claim: Claim, signal: Cancellation): Promise<AcquireOutcome> {
    // Its answer may be lost, and the claim stand: with the session it goes.
    if (this.#keys.endSilent(hold.session)) return this.#afterGhost(claim, signal)
    await unlessAborted(hold.fate, signal, cancelledInFlightError)
    const { lock, fence } = hold
    if (hold.error instanceof LockedError) throw hold.error
    if (this.#holds.at(lock) !== hold) return this.#acquire(claim, signal)
    const isLost = hold.isRevoked || hold.letGo || fence === null
    if (isLost || !(await this.#keys.confirm(hold, claim.ttlMs, signal))) return { kind: 'held', queued: false }
    return { kind: 'granted', fence, ttlMs: claim.ttlMs }
  }

  /** The server has yet to notice that our session has ended. */
  async #afterGhost(claim: Claim, signal: Cancellation): Promise<AcquireOutcome> {
    const until = this.#clock.now() + GHOST.withinMs
    for (;;) {
      const outcome = await this.#acquire({ ...claim, queue: false }, signal)
      if (outcome.kind !== 'held' || this.#clock.now() >= until || signal.aborted) return outcome
      await sleep(this.#clock, GHOST.lookEveryMs, { signal, keepAlive: true })
    }
  }

  async #turn(place: Place, claim: Claim, signal: Cancellation): Promise<AcquireOutcome> {
    place.until = this.#clock.now() + place.stayMs
    if (!place.isNext) await unlessAborted(this.#line.look(place), signal)
    // Where it was ours before, the word that it is free comes ahead of the answer to its release. And who asked without a place is about to hear a no.
    const hold = this.#holds.at(place.lock)
    if (hold?.fence === null) await unlessAborted(hold.fate, signal, cancelledInFlightError)
    await hold?.letGo?.catch(() => {})
    if (place.isNext && !this.#holds.at(place.lock)) {
      // Where it is its turn: another one than before, where waiting takes a connection of its own.
      const { session } = place
      place.isNext = false
      const outcome = await this.#keys.take(claim, place.lock, session, !place.isPolling, signal)
      if (outcome.kind === 'granted') this.#line.served(place, session)
      if (outcome.kind !== 'held') return outcome
    }
    return { kind: 'held', queued: this.#line.placeOf(claim) === place, retryAfterMs: Math.ceil(place.stayMs / 3) }
  }

  async #refuse(
    claim: Claim,
    lock: Lock,
    session: Session,
    holder: string | undefined,
    signal: Cancellation,
  ): Promise<AcquireOutcome> {
    const known = holder ? { holder } : {}
    if (!claim.queue) return { kind: 'held', queued: false, ...known }
    // Its release may have come and gone: nobody would give up the place.
    if (signal.aborted) throw cancelledError(signal)
    let place: Place
    try {
      place = await awaitResponse(this.#line.join(claim, lock, session, signal), signal)
    } catch (error) {
      // No connection to wait on, say. That the key is held is an answer all the same, and it will be asked for again.
      if (signal.aborted || !(error instanceof StoreError) || error.effect !== 'none') throw error
      return { kind: 'held', queued: false, ...known }
    }
    // It had a place before, which has gone with a connection, and hears through the new one.
    const hint = this.#hints.get(claim.owner)
    if (hint) this.#tell(place, hint)
    return { kind: 'held', queued: true, retryAfterMs: Math.ceil(place.stayMs / 3), ...known }
  }

  /** Hears when it is the owner's turn, also in a place that it gets later. */
  listen(place: Place, hint: () => void): () => void {
    this.#hints.set(place.owner, hint)
    this.#tell(place, hint)
    return () => void (this.#hints.get(place.owner) === hint && this.#hints.delete(place.owner))
  }

  #tell(place: Place, hint: () => void): void {
    place.hint = () => this.#hints.get(place.owner) === hint && hint()
    if (place.isNext) hint()
  }
}
