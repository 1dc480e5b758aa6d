import type { Clock } from '../../../runtime/environment.js'
import { BoundedMap } from '../../../util/bounded-map.js'
import { pollInterval } from './poller.js'

/** A pause must outlast the poll interval of other processes, and the attempt that follows their poll. */
const PAUSE_IN_POLLS = 1.5
/** The length of a streak, in pauses. It doubles after each pause that no other process used. */
const STREAK_IN_PAUSES = { min: 4, max: 64 }
const MAX_KEYS = 1_024

interface Streak {
  startedAt: number
  limit: number
  grantedAt: number
  /** If the key stays free until this time, other processes have had their chance. */
  noticedAt: number
  mustPause: boolean
}

/**
 * Shares a busy key without writing reservations. A process learns of its own releases first, so it could keep a key
 * forever. After a streak of grants it therefore leaves the key free until the pollers of nearby processes have seen
 * it.
 */
export class Streaks {
  readonly #clock: Clock
  readonly #streaks = new BoundedMap<string, Streak>(MAX_KEYS)

  constructor(clock: Clock) {
    this.#clock = clock
  }

  /** Returns how long a waiter must pause before its attempt. */
  pauseMs(id: string): number {
    const streak = this.#streaks.get(id)
    return streak?.mustPause ? Math.max(streak.noticedAt - this.#clock.now(), 0) : 0
  }

  onGrant(id: string, sentAt: number): void {
    const last = this.#streaks.get(id)
    let [startedAt, limit] = [sentAt, STREAK_IN_PAUSES.min]
    if (last?.mustPause && sentAt < last.noticedAt + pollInterval(0))
      limit = Math.min(last.limit * 2, STREAK_IN_PAUSES.max)
    else if (last && sentAt < last.noticedAt) ({ startedAt, limit } = last)
    this.#streaks.setNewest(id, { startedAt, limit, grantedAt: sentAt, noticedAt: sentAt, mustPause: false })
  }

  onRelease(id: string): void {
    const streak = this.#streaks.get(id)
    if (!streak) return
    const now = this.#clock.now()
    const pauseMs = pollInterval(now - streak.grantedAt) * PAUSE_IN_POLLS
    streak.noticedAt = now + pauseMs
    streak.mustPause = now - streak.startedAt >= streak.limit * pauseMs
  }
}
