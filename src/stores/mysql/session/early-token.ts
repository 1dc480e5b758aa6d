import type { Claim } from '../../../store.js'
import type { QueueTurn, ReleasedLease } from '../../sql-session/backend.js'
import type { SessionSettings } from '../../sql-session/options.js'
import type { Session } from '../../sql-session/session.js'

/** Half of the time by which a session's idle timeout exceeds its TTLs. */
const MAX_AGE_MS = 500

/**
 * A fencing token that is issued by the query that waits for the lock. The lease counts from the later `acquire` call
 * that collects the token, so the idle timeout and the restart grace period must cover its age as well as the TTL.
 */
export class EarlyToken {
  readonly #session: Session
  readonly #settings: SessionSettings
  /** A local time that is known to precede the grant. The reply's arrival proves nothing, since it can be delayed. */
  #notBefore: number
  #previousFence = 0n
  /** `null` until the token has arrived, and after it has been taken. */
  fence: bigint | null = null

  /** A wait has no time limit, so it would hide a commit that is stuck on an absent replica. */
  static isPossible(session: Session, { isFenced }: SessionSettings): boolean {
    return isFenced && session.allowsMultipleStatements && !session.server.isSynchronous
  }

  /** Must be created before the query is sent. */
  constructor(session: Session, settings: SessionSettings) {
    this.#session = session
    this.#settings = settings
    this.#notBefore = settings.environment.clock.now()
  }

  /** A higher token of the same server was issued after this lease had given up the lock. */
  noteRelease({ session, fence }: ReleasedLease, heldAt: number): void {
    if (fence === null || session.server.incarnation !== this.#session.server.incarnation) return
    this.#notBefore = Math.max(this.#notBefore, heldAt)
    this.#previousFence = fence
  }

  /** Returns the token at most once, and only if it suits the claim. */
  take({ ttlMs, fenceFloor }: Claim): QueueTurn['token'] {
    const { fence } = this
    this.fence = null
    if (fence === null || fence < fenceFloor || fence <= this.#previousFence) return undefined
    const { environment, maxTtlMs } = this.#settings
    const ageMs = environment.clock.now() - this.#notBefore
    return { fence, isRecent: ageMs <= Math.min(MAX_AGE_MS, maxTtlMs - ttlMs) }
  }
}
