import type { Clock, Timer } from '../../runtime/environment.js'
import type { Claim, ClaimRef, Holding, Key, LossReason } from '../../store.js'
import type { Lock } from './lock.js'
import type { Session } from './session.js'

/** A lease of this process, or one that was asked for and may be. */
export class Hold {
  readonly key: Key
  readonly owner: string
  readonly lock: Lock
  readonly session: Session
  readonly label: string | undefined
  /** Settles when the server has said whether it is ours, or its session has ended. Never rejects. */
  fate: Promise<unknown> = Promise.resolve()
  /** Why there was no answer to the claim. */
  error: unknown = null
  /** `null` until the server has granted it. */
  fence: bigint | null = null
  isRevoked = false
  /** The answer to the first release; what is asked later waits for the same. */
  letGo: Promise<boolean> | null = null
  since = 0
  /** Its holder has stopped believing by then, by our clock. */
  until: number
  /** Who is told that something has happened to it. */
  readonly ears = new Set<() => void>()
  timer: Timer | undefined

  constructor({ key, owner, label, ttlMs }: Claim, lock: Lock, session: Session, now: number) {
    this.key = key
    this.owner = owner
    this.lock = lock
    this.session = session
    this.label = label
    this.until = now + ttlMs
  }

  /** As people see it. */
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
 * What this process holds, by the number of the lock: a session may take a lock that it has any number of times, so it is here that the second one
 * who wants it is refused (B123).
 */
export class Holds {
  readonly #clock: Clock
  readonly #expired: (hold: Hold) => void
  readonly #byLock = new Map<string, Hold>()
  /** `live` holds the granted leases that have not been seen to expire. */
  readonly #bySession = new WeakMap<Session, { readonly all: Set<Hold>; readonly live: Set<Hold> }>()
  /** How leases have ended that their holders have not asked about yet. */
  readonly #lost = new Map<string, LossReason>()

  constructor(clock: Clock, expired: (hold: Hold) => void) {
    this.#clock = clock
    this.#expired = expired
  }

  at(lock: Pick<Lock, 'id'>): Hold | undefined {
    return this.#byLock.get(lock.id)
  }

  of({ owner }: ClaimRef, lock: Lock): Hold | undefined {
    const hold = this.#byLock.get(lock.id)
    return hold?.owner === owner ? hold : undefined
  }

  all(): Iterable<Hold> {
    return this.#byLock.values()
  }

  add(hold: Hold): void {
    this.#byLock.set(hold.lock.id, hold)
    if (!this.#bySession.has(hold.session)) this.#bySession.set(hold.session, { all: new Set(), live: new Set() })
    this.#bySession.get(hold.session)?.all.add(hold)
    hold.session.carry(1)
    this.#arm(hold)
  }

  grant(hold: Hold, fence: bigint): void {
    hold.fence = fence
    hold.since = this.#clock.now()
    this.#markLive(hold)
  }

  #markLive(hold: Hold): void {
    if (this.at(hold.lock) === hold) this.#bySession.get(hold.session)?.live.add(hold)
  }

  /** Believed until then. Never shorter than before. */
  prolong(hold: Hold, until: number): void {
    if (until > hold.until) hold.until = until
    this.#markLive(hold)
  }

  remove(hold: Hold): void {
    if (this.#byLock.get(hold.lock.id) !== hold) return
    this.#byLock.delete(hold.lock.id)
    const index = this.#bySession.get(hold.session)
    index?.all.delete(hold)
    index?.live.delete(hold)
    hold.timer?.cancel()
    hold.session.carry(-1)
  }

  lose(hold: Hold, reason: LossReason): void {
    this.remove(hold)
    this.tell(hold, reason)
  }

  /** Its holder hears at once that something happened, and the reason when it asks. */
  tell(hold: Hold, reason: LossReason): void {
    if (hold.fence === null) return
    this.#lost.set(hold.owner, reason)
    this.#clock.timer(Math.max(0, hold.until - this.#clock.now()), () => this.#lost.delete(hold.owner))
    for (const tell of [...hold.ears]) tell()
  }

  loseAll(session: Session): void {
    for (const hold of [...(this.#bySession.get(session)?.all ?? [])]) this.lose(hold, 'session')
  }

  /** Some of its leases may still be good. */
  needs(session: Session): boolean {
    const now = this.#clock.now()
    const live = this.#bySession.get(session)?.live
    for (const hold of live ?? []) {
      if (now < hold.until) return true
      live?.delete(hold)
    }
    return false
  }

  reasonFor({ owner }: ClaimRef, lock: Lock): LossReason {
    return this.#lost.get(owner) ?? (this.#byLock.has(lock.id) ? 'taken' : 'missing')
  }

  /** A session goes on for as long as its process, a lease does not: whoever did not renew it has lost it. */
  #arm(hold: Hold): void {
    hold.timer = this.#clock.timer(Math.max(0, hold.until - this.#clock.now()), () => {
      if (this.#clock.now() < hold.until) this.#arm(hold)
      else this.#expired(hold)
    })
  }
}
