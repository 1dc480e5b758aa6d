import type { Clock, Timer } from '../../../runtime/environment.js'
import type { Cancellation } from '../../../store.js'
import type { Lock } from '../../sql-session/operations.js'
import type { Session } from '../../sql-session/session.js'
import { joinQueue } from './queries.js'

/** A request is held back for one round trip, within these limits. */
const DELAY_MS = { min: 2, max: 100 }

interface Joined {
  readonly ticket: number
  readonly isFree: boolean
}

export interface Join {
  readonly signal: Cancellation
  resolve(result: Joined | Promise<Joined>): void
}

const idOf = (session: Session, lock: Lock): string => `${session.server.pid} ${lock.id}`

/**
 * Requests queue entries. A statement in flight delays a handover, so a request waits briefly for one that is expected,
 * and then travels in its statement.
 */
export class Joins {
  readonly #clock: Clock
  readonly #heldBack = new Map<string, { readonly joins: Join[]; readonly timer: Timer }>()
  /** The unanswered requests that travel in a statement of their own. */
  readonly #separate = new Map<string, Set<Join>>()

  constructor(clock: Clock) {
    this.#clock = clock
  }

  add(session: Session, lock: Lock, expectsHandover: boolean, signal: Cancellation): Promise<Joined> {
    return new Promise((resolve) => {
      const join: Join = { signal, resolve }
      if (!expectsHandover) return this.send(session, lock, [...this.#take(session, lock), join])
      const earlier = this.#heldBack.get(idOf(session, lock))
      if (earlier) return void earlier.joins.push(join)
      const ms = Math.min(Math.max(session.roundTripMs, DELAY_MS.min), DELAY_MS.max)
      const timer = this.#clock.timer(ms, () => this.send(session, lock, this.#take(session, lock)), {
        keepAlive: true,
      })
      this.#heldBack.set(idOf(session, lock), { joins: [join], timer })
    })
  }

  /** Removes the requests that a statement can carry without overtaking others. The caller resolves or sends them. */
  collect(session: Session, lock: Lock): readonly Join[] {
    const joins = this.#take(session, lock)
    if (!this.#separate.has(idOf(session, lock))) return joins
    this.send(session, lock, joins)
    return []
  }

  #take(session: Session, lock: Lock): readonly Join[] {
    const { joins = [], timer } = this.#heldBack.get(idOf(session, lock)) ?? {}
    this.#heldBack.delete(idOf(session, lock))
    timer?.cancel()
    return joins
  }

  send(session: Session, lock: Lock, joins: readonly Join[]): void {
    const id = idOf(session, lock)
    for (const join of joins) {
      const separate = this.#separate.get(id) ?? new Set()
      this.#separate.set(id, separate.add(join))
      const forget = (): void => {
        separate.delete(join)
        if (separate.size === 0) this.#separate.delete(id)
      }
      join.resolve(session.submit(joinQueue, lock, join.signal).finally(forget))
    }
  }
}
