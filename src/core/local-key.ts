import { LinkedList, type ListNode } from '../util/linked-list.js'
import type { Failure } from './attempt.js'
import { isPrecaution, Precaution } from './precaution.js'

export interface LocalWaiter {
  /** Called when the waiter may compete at the store. It must eventually call `LocalKey.leave`. */
  onAdmitted(): void
  /** Called with the result of the attempt that the waiter follows. */
  onFollowed(failure: Failure): void
  /** Called while the waiter is queued, if an error has ended another call's wait early. */
  onFatalError(failure: Extract<Failure, { kind: 'unavailable' }>): void
}

/** A waiter that the store has refused, and that can take over the key when this instance releases it. */
export interface Successor {
  /** Whether it has no request in flight, and waits only for the key to become free. */
  readonly isIdle: boolean
  /** Makes the next attempt synchronously. Requires `isIdle`. */
  attemptNow(): void
}

/** The state of one key within a `Leases` instance. It limits how many waiters compete at the store. */
export class LocalKey {
  readonly name: string
  /** The number of acquisitions and leases that refer to this object. */
  references = 0
  /** The most recently granted lease, until it is released. */
  holder: { readonly isHeld: boolean; readonly job?: 'once' | 'schedule' | undefined } | undefined
  /** The latest failure of any waiter. It explains the timeout of a waiter that never reached the store. */
  lastFailure: Failure | undefined
  /** Counts the releases that found no idle successor. A refusal that was in flight during one is out of date. */
  missedHandovers = 0
  /** The number of calls that have sent an attempt, and have not yet reported its result here. */
  asking = 0
  /** Present once the store has withheld the key as a precaution. */
  precaution: Precaution | undefined
  #followers: LinkedList<LocalWaiter> | undefined
  #successors: LinkedList<Successor> | undefined
  #vacancies: number
  #queue: LinkedList<LocalWaiter> | undefined

  constructor(name: string, maxWaiters: number) {
    this.name = name
    this.#vacancies = maxWaiters
  }

  /** Admits the waiter immediately, or queues it and returns its position. */
  enter(waiter: LocalWaiter): ListNode<LocalWaiter> | undefined {
    if (this.#vacancies > 0 && !this.#queue?.size) {
      this.#vacancies--
      return undefined
    }
    this.#queue ??= new LinkedList()
    return this.#queue.push(waiter)
  }

  leave(): void {
    this.#vacancies++
    // Deferred, because the same signal may be about to cancel the queued waiters too.
    if (this.#queue?.size) void Promise.resolve().then(() => this.#admit())
  }

  /** Successors are served in the order of their first refusals, which is their order in the store's queue. */
  addSuccessor(waiter: Successor): ListNode<Successor> {
    this.#successors ??= new LinkedList()
    return this.#successors.push(waiter)
  }

  get firstSuccessor(): Successor | undefined {
    return this.#successors?.first
  }

  /** Called as a release is sent. Returns the waiter whose attempt should accompany it. */
  beginHandover(): Successor | undefined {
    const successor = this.firstSuccessor
    if (successor?.isIdle) return successor
    this.missedHandovers++
    return undefined
  }

  /** Makes the next result of any attempt end the wait. */
  follow(waiter: LocalWaiter): ListNode<LocalWaiter> {
    this.#followers ??= new LinkedList()
    return this.#followers.push(waiter)
  }

  onFailure(failure: Failure, sentAt: number, now: number): void {
    this.lastFailure = failure
    if (isPrecaution(failure)) this.precaution ??= new Precaution()
    this.precaution?.onFailure(failure, sentAt, now)
    this.#failFollowers(failure)
  }

  /** A grant shows that any outage is over, and that the key is held by the call with this label. */
  onGrant(holder: string, now: number): void {
    this.precaution?.end(now)
    if (this.lastFailure?.kind !== 'held') this.lastFailure = undefined
    if (this.#followers) this.#failFollowers({ kind: 'held', queued: false, holder })
  }

  #failFollowers(failure: Failure): void {
    while (this.#followers?.size) this.#followers.shift()?.onFollowed(failure)
  }

  /** Tells every queued waiter of an error that each would otherwise have to discover in turn. */
  failQueued(failure: Extract<Failure, { kind: 'unavailable' }>): void {
    for (const waiter of this.#queue?.toArray() ?? []) waiter.onFatalError(failure)
  }

  #admit(): void {
    while (this.#vacancies > 0 && this.#queue?.size) {
      this.#vacancies--
      this.#queue.shift()?.onAdmitted()
    }
  }
}
