import type { Clock } from '../../runtime/environment.js'
import type {
  AcquireOutcome,
  CallOptions,
  Cancellation,
  Claim,
  ClaimRef,
  HeldRef,
  Holding,
  Key,
  Probe,
  ReleaseOutcome,
  RenewOutcome,
  RevokeOutcome,
  Store,
  StoreTraits,
  Watch,
} from '../../store.js'
import { awaitResponse, cancellationOf, cancelledError, NEVER_CANCELLED } from '../../util/cancellation.js'
import type { Backend, Statement } from './backend.js'
import { Claims } from './claims.js'
import { type Hold, Holds } from './holds.js'
import { Keys } from './keys.js'
import type { Line } from './line.js'
import type { LockOf } from './lock.js'
import type { Session } from './session.js'
import { Sessions } from './sessions.js'

/** What people ask: who holds what, and to have it back. */
export interface Operator {
  inspect(session: Session, key: Key): Promise<Holding | null>
  revoke(session: Session, key: Key, force: boolean): Promise<RevokeOutcome>
  /** Where the server, or the holders, know names. */
  list?(session: Session, namespace: string, prefix: string): Promise<readonly Holding[]>
  /** Another process has said something. */
  heard?(text: string, session: Session): void
}

/** What makes a store of a database whose locks belong to sessions. */
export interface Parts {
  readonly backend: Backend
  readonly traits: StoreTraits
  /** Where it is, before a connection has said so. */
  readonly location: string | undefined
  readonly clock: Clock
  readonly lockOf: LockOf
  /** `sessionFor`: the one that is preferred, if it can be used, or the one that everybody uses. */
  line(sessionFor: (preferred: Session | null) => Promise<Session>, sessions: Sessions): Line
  operator(holds: Holds, letGo: (hold: Hold) => Promise<boolean>): Operator
}

const ABSENT = { kind: 'absent' } as const
const RELEASED = { kind: 'released' } as const
/** Leases as locks of sessions at a database. All leases share one connection, unless they were waited for elsewhere; they end with it, which is loss at once. */
export class SessionStore implements Store {
  readonly name: string
  readonly traits: StoreTraits
  readonly list?: NonNullable<Store['list']>
  readonly #place: string
  readonly #clock: Clock
  readonly #lockOf: LockOf
  readonly #time: Statement
  readonly #sessions: Sessions
  readonly #holds: Holds
  readonly #keys: Keys
  readonly #claims: Claims
  readonly #line: Line
  readonly #operator: Operator

  constructor({ backend, traits, location, clock, lockOf, line, operator }: Parts) {
    this.name = backend.name
    this.traits = traits
    this.#place = location ?? backend.name
    this.#clock = clock
    this.#lockOf = lockOf
    this.#time = backend.time
    this.#sessions = new Sessions(backend, clock, {
      ended: (session) => {
        this.#holds.loseAll(session)
        this.#line.leaveAll(session)
      },
      notified: (text, session) => {
        if (!this.#line.heard?.(text)) this.#operator.heard?.(text, session)
      },
    })
    this.#holds = new Holds(clock, (hold) => void this.#keys.expire(hold))
    const sessionFor = async (preferred: Session | null) =>
      preferred?.isUsable ? preferred : this.#use(NEVER_CANCELLED)
    this.#line = line(sessionFor, this.#sessions)
    this.#keys = new Keys(clock, this.#holds, this.#line)
    const books = { holds: this.#holds, keys: this.#keys, line: this.#line }
    this.#claims = new Claims(clock, backend, lockOf, (signal) => this.#use(signal), books)
    const asked = operator(this.#holds, (hold) => this.#keys.letGo(hold))
    this.#operator = asked
    if (asked.list) {
      this.list = async function* (this: SessionStore, namespace, prefix, call) {
        yield* (await asked.list?.(await this.#use(cancellationOf(call)), namespace, prefix)) ?? []
      }
    }
  }

  get location(): string {
    return this.#sessions.place ?? this.#place
  }

  acquire(claim: Claim, call: CallOptions): Promise<AcquireOutcome> {
    return this.#claims.acquire(claim, cancellationOf(call))
  }

  async renew(held: HeldRef, call: CallOptions): Promise<RenewOutcome> {
    const signal = cancellationOf(call)
    if (signal.aborted) throw cancelledError(signal)
    this.#sessions.refuseWhenClosed()
    const lock = this.#lockOf(held.key)
    const hold = this.#holds.of(held, lock)
    if (!hold || hold.letGo) return { kind: 'lost', reason: this.#holds.reasonFor(held, lock) }
    if (this.#clock.now() >= hold.until) return { kind: 'lost', reason: 'expired' }
    if (hold.isRevoked) return { kind: 'lost', reason: 'revoked' }
    if (hold.fence !== held.fence) return { kind: 'lost', reason: 'taken' }
    const { session, fence } = hold
    const raised = held.fenceFloor > fence ? session.ask('raise', [lock.id, String(held.fenceFloor)], signal) : null
    const [isHeld] = await Promise.all([this.#keys.confirm(hold, held.ttlMs, signal), raised])
    if (!isHeld) return { kind: 'lost', reason: this.#holds.reasonFor(held, lock) }
    return { kind: 'renewed', fence, ttlMs: held.ttlMs }
  }

  async release(ref: ClaimRef, call: CallOptions): Promise<ReleaseOutcome> {
    const signal = cancellationOf(call)
    if (signal.aborted) throw cancelledError(signal)
    this.#sessions.refuseWhenClosed()
    const place = this.#line.placeOf(ref)
    if (place) this.#line.leave(place)
    const hold = this.#holds.of(ref, this.#lockOf(ref.key))
    if (!hold) return ABSENT
    return (await awaitResponse(this.#keys.letGo(hold), signal)) ? RELEASED : ABSENT
  }

  async inspect(key: Key, call: CallOptions): Promise<Holding | null> {
    return this.#operator.inspect(await this.#use(cancellationOf(call)), key)
  }

  async revoke(key: Key, { force }: { readonly force: boolean }, call: CallOptions): Promise<RevokeOutcome> {
    return this.#operator.revoke(await this.#use(cancellationOf(call)), key, force)
  }

  async watch(ref: ClaimRef | HeldRef, onHint: () => void, call: CallOptions): Promise<Watch> {
    const signal = cancellationOf(call)
    if (signal.aborted) throw cancelledError(signal)
    this.#sessions.refuseWhenClosed()
    const lock = this.#lockOf(ref.key)
    if ('fence' in ref) {
      const hold = this.#holds.of(ref, lock)
      // It may have been lost before anybody could listen.
      if (!hold) onHint()
      hold?.ears.add(onHint)
      return { close: () => void hold?.ears.delete(onHint) }
    }
    const place = this.#line.placeOf(ref)
    if (!place) return { close: this.#line.listen({ lock, hint: onHint }) }
    return { sinceAsked: true, close: this.#claims.listen(place, onHint) }
  }

  carrier(ref: ClaimRef): number | null {
    return this.#holds.of(ref, this.#lockOf(ref.key))?.session.descriptor ?? null
  }

  async probe(call: CallOptions): Promise<Probe> {
    // Told also of a server that must not be used.
    const session = await this.#sessions.use(cancellationOf(call))
    const { id, incarnation, version, findings, isDurable } = session.life
    // The connection may be old, and a quorum compares the clocks of its members.
    const serverTimeMs = Number(await session.run(this.#time))
    const fencing = isDurable || this.traits.fencing === 'none' ? this.traits.fencing : 'volatile'
    return { id, incarnation, serverTimeMs, version, findings, traits: { ...this.traits, fencing } }
  }

  async close(): Promise<void> {
    this.#line.close()
    this.#sessions.close()
  }

  /** @throws StoreUnsafeError where the server must not be asked for leases. It is looked at anew the next time. */
  async #use(signal: Cancellation): Promise<Session> {
    if (signal.aborted) throw cancelledError(signal)
    const session = this.#sessions.usable ?? (await this.#sessions.use(signal))
    const { refusal } = session.life
    if (!refusal) return session
    session.end(refusal)
    throw refusal
  }
}
