import type { Cancellation, Claim, ClaimRef } from '../../store.js'
import type { Lock } from './lock.js'
import type { Session } from './session.js'

/** Somebody of this process who waits for a key, in line or beside it. */
export interface Waiter {
  readonly lock: Lock
  /** Told when it may be worth to ask. */
  hint: () => void
}

export interface Place extends Waiter {
  readonly owner: string
  /** Where it takes the key when it is next. */
  readonly session: Session
  /** So long it lasts without being asked for. */
  readonly stayMs: number
  until: number
  /** It may take the key. */
  isNext: boolean
  /** The server has not reserved the key for this waiter, which competes for it like a new caller. */
  readonly isPolling?: boolean
}

/** Who of this process waits, and where in the server's line. */
export interface Line {
  placeOf(ref: ClaimRef): Place | undefined
  /** Somebody of this process stands in line for it. */
  isAwaited(lock: Lock): boolean
  join(claim: Claim, lock: Lock, session: Session, signal: Cancellation): Promise<Place>
  leave(place: Place): void
  /** The waiter has acquired the key on `session`. */
  served(place: Place, session: Session): void
  /** With their session their places are gone. */
  leaveAll(session: Session): void
  /** Hears when the key is free, without a place. */
  listen(waiter: Waiter): () => void
  /** Who is next, by what the server says now. */
  look(place: Place): Promise<void>
  /** What the server, or another process, has said; false: it was not about the line. */
  heard?(text: string): boolean
  close(): void
}
