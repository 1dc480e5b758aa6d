import type { Timer } from '../../runtime/environment.js'
import type { Claim } from '../../store.js'
import { queueEntryTtl } from '../shared/options.js'
import type { Place } from '../sql-session/line.js'
import type { Lock } from '../sql-session/lock.js'
import type { Session } from '../sql-session/session.js'

/** One who waits. */
export class Spot implements Place {
  readonly owner: string
  readonly lock: Lock
  readonly ttlMs: number
  readonly stayMs: number
  readonly #queue: Queue
  readonly #main: Session
  hint: () => void = () => {}
  isNext = false
  until: number
  timer: Timer | undefined

  constructor({ owner, ttlMs }: Claim, queue: Queue, main: Session, now: number) {
    this.owner = owner
    this.lock = queue.lock
    this.#queue = queue
    this.#main = main
    this.ttlMs = ttlMs
    this.stayMs = queueEntryTtl(ttlMs)
    this.until = now + this.stayMs
  }

  get session(): Session {
    return this.isNext && this.#queue.hasLock && this.#queue.session ? this.#queue.session : this.#main
  }

  get isPolling(): boolean {
    return !this.#queue.hasLock
  }
}

/** Those of this process who wait for one key: one connection waits for them all, and the first of them gets what it gets. */
export interface Queue {
  readonly lock: Lock
  readonly spots: Set<Spot>
  /** The connection that stands in the server's line, or has come to its end. */
  session: Session | null
  /** Resolves when it has been asked for the lock. */
  asked: Promise<void>
  /** The server's answer to it: `1` when it has the lock. */
  answer: Promise<string>
  hasLock: boolean
}
