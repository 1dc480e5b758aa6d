import type { Clock } from '../../runtime/environment.js'
import type { AcquireOutcome, Cancellation, Claim } from '../../store.js'
import { awaitResponse, cancelledInFlightError } from '../../util/cancellation.js'
import { Hold, type Holds } from './holds.js'
import type { Line } from './line.js'
import type { Lock } from './lock.js'
import type { Session } from './session.js'

/** How long an answer is still waited for when nobody waits for it any more: a grant that comes so late is given back. */
const LINGER_MS = 1_000
/** How long the end of an expired lease is waited for. */
const EXPIRED_MS = 1_100

/** Takes keys at the server and lets go of them, and keeps the books of it. */
export class Keys {
  readonly #clock: Clock
  readonly #holds: Holds
  readonly #line: Line

  constructor(clock: Clock, holds: Holds, line: Line) {
    this.#clock = clock
    this.#holds = holds
    this.#line = line
  }

  /** If it is free, and nobody else stands in line or it is the claim's turn. */
  async take(
    claim: Claim,
    lock: Lock,
    session: Session,
    isTurn: boolean,
    signal: Cancellation,
  ): Promise<Extract<AcquireOutcome, { kind: 'granted' | 'held' }>> {
    const hold = new Hold(claim, lock, session, this.#clock.now())
    this.#holds.add(hold)
    session.reach(claim.ttlMs)
    session.introduce(claim.label)
    const fate = session.ask('acquire', [lock.id, String(claim.fenceFloor), String(isTurn)], signal).then(
      (answer) => {
        if (answer.startsWith('g ')) this.#holds.grant(hold, BigInt(answer.slice(2)))
        else this.#holds.remove(hold)
        return answer
      },
      (error) => {
        hold.error = error
        this.#holds.remove(hold)
        throw error
      },
    )
    hold.fate = fate.catch(() => {})
    const answer = await lingering(this.#clock, fate, signal)
    if (hold.fence !== null) return { kind: 'granted', fence: hold.fence, ttlMs: claim.ttlMs }
    const holder = answer.slice(2)
    return { kind: 'held', queued: false, ...(holder && { holder }) }
  }

  /** Whether it is still held; its time is restored then. Somebody may have unlocked it behind our back: a pooler, `pg_advisory_unlock_all`. */
  async confirm(hold: Hold, ttlMs: number, signal: Cancellation): Promise<boolean> {
    const { lock, session } = hold
    const now = this.#clock.now()
    session.reach(ttlMs)
    const answer = await awaitResponse(session.ask('check', [lock.id], signal), signal)
    if (answer !== 'y') this.#holds.lose(hold, 'missing')
    if (this.#holds.at(lock) !== hold) return false
    this.#holds.prolong(hold, now + ttlMs)
    return true
  }

  /** Whether it was held. Asked once, however many want to know. */
  letGo(hold: Hold): Promise<boolean> {
    hold.letGo ??= this.#unlock(hold)
    return hold.letGo
  }

  async #unlock(hold: Hold): Promise<boolean> {
    const { lock, session } = hold
    this.endSilent(session)
    try {
      await hold.fate
      if (this.#holds.at(lock) !== hold) return false
      const answer = await session.ask('release', [lock.id, lock.line, String(this.#line.isAwaited(lock))])
      this.#holds.remove(hold)
      return answer.startsWith('y')
    } catch (error) {
      hold.letGo = null
      throw error
    }
  }

  /** Its holder does not believe in it any more. */
  async expire(hold: Hold): Promise<void> {
    const { session, lock } = hold
    // It may answer no more, and nobody else ask.
    const check = (): void => {
      if (this.#holds.at(lock) === hold && !this.endSilent(session)) timer = this.#clock.timer(EXPIRED_MS, check)
    }
    let timer = this.#clock.timer(EXPIRED_MS, check)
    await this.letGo(hold).catch(() => {})
    timer.cancel()
  }

  /** Of a session that does not answer nobody knows what it holds. Where no lease is in danger, it is ended, and so is everything that it holds. */
  endSilent(session: Session): boolean {
    if (!session.isSilent || this.#holds.needs(session)) return false
    session.end(new Error('it did not answer'))
    return true
  }
}

const lingering = <T>(clock: Clock, work: Promise<T>, signal: Cancellation): Promise<T> =>
  new Promise((resolve, reject) => {
    const abort = () => clock.timer(LINGER_MS, () => reject(cancelledInFlightError(signal)))
    signal.addEventListener('abort', abort)
    work.then(resolve, reject).finally(() => signal.removeEventListener('abort', abort))
  })
