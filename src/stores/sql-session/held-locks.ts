import type { Clock, Timer } from '../../runtime/environment.js'
import type { Claim, ClaimRef, Holding, Key, LossReason } from '../../store.js'
import type { LazyAbortController } from '../../util/cancellation.js'
import type { Lock } from './operations.js'
import type { Session } from './session.js'

const EXPIRY_RETRY_MS = 500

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
  /** Withdraws the release if it has not been sent. Present if the key had local waiters. */
  recall: LazyAbortController | null = null
  /** Replaces a withdrawn release. Returns whether the lock was held, or `null` if it is still to be released. */
  handOver: (() => Promise<boolean | null>) | null = null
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
    return [...(this.#bySession.get(session)?.all ?? [])]
      .filter(({ fence, handOver }) => fence === null || handOver)
      .map(({ lock }) => lock)
  }

  /** Returns whether the session has a granted lease that has not expired. */
  hasLiveLease(session: Session): boolean {
    const now = this.#clock.now()
    const live = this.#bySession.get(session)?.live
    for (const held of live ?? []) {
      if (now < held.until && !held.handOver) return true
      live?.delete(held)
    }
    return false
  }

  reasonFor({ owner }: ClaimRef, lock: Lock): LossReason {
    return this.#lost.get(owner) ?? (this.#byLock.has(lock.id) ? 'taken' : 'missing')
  }

  /** Follows a failed release. Nothing else would free the key while the session lasts. */
  expireAgain(held: HeldLock): void {
    if (this.at(held.lock) === held) this.#scheduleExpiry(held, EXPIRY_RETRY_MS)
  }

  /** Database locks have no TTL, so the store itself releases a lease that is not renewed. */
  #scheduleExpiry(held: HeldLock, minDelayMs = 0): void {
    held.timer = this.#clock.timer(Math.max(minDelayMs, held.until - this.#clock.now()), () => {
      if (this.#clock.now() < held.until) this.#scheduleExpiry(held)
      else this.#expired(held)
    })
  }
}
