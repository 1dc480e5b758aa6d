import type { Environment } from '../../../runtime/environment.js'
import { backoff } from '../../../util/backoff.js'
import type { Session } from '../../sql-session/session.js'

const RETRY = { baseMs: 200, capMs: 5_000 }

/** A bounded pool of connections that block in `GET_LOCK`. A lease stays on the connection that waited for it. */
export class WaitConnections {
  readonly #environment: Environment
  readonly #limit: number
  readonly #open: (ttlMs: number) => Promise<Session>
  readonly #sessions = new Set<Session>()
  #opening = 0
  #failures = 0
  #retryAt = Number.NEGATIVE_INFINITY

  constructor(environment: Environment, limit: number, open: (ttlMs: number) => Promise<Session>) {
    this.#environment = environment
    this.#limit = limit
    this.#open = open
  }

  /** Reserves a connection, which the caller returns with `removeRef()`. Returns `null` if none is available now. */
  reserve(ttlMs: number): Promise<Session> | null {
    if (this.#environment.clock.now() < this.#retryAt) return null
    for (const session of this.#sessions) {
      if (session.hasEnded) this.#sessions.delete(session)
      else if (session.isUsable && session.isUnused) {
        session.addRef()
        return Promise.resolve(session)
      }
    }
    return this.#sessions.size + this.#opening < this.#limit ? this.#add(ttlMs) : null
  }

  /** Suspends reservations after a connection or a wait has failed. Simultaneous failures count once. */
  backOff(): void {
    const { clock, random } = this.#environment
    const now = clock.now()
    if (now >= this.#retryAt) this.#retryAt = now + backoff(this.#failures++, random.next(), RETRY)
  }

  resetBackoff(): void {
    this.#failures = 0
  }

  async #add(ttlMs: number): Promise<Session> {
    this.#opening++
    try {
      const session = await this.#open(ttlMs)
      // Since the shared connection was checked, the address may have moved to a replica or a restarted server.
      const { refusal, readyAt, why } = session.server
      const error = refusal ?? (readyAt > this.#environment.clock.now() ? new Error(why) : null)
      if (error) {
        session.end(error)
        throw error
      }
      this.#sessions.add(session)
      session.addRef()
      session.closeWhenIdle()
      return session
    } finally {
      this.#opening--
    }
  }
}
