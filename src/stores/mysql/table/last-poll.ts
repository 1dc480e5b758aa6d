import type { Clock } from '../../../runtime/environment.js'
import type { LeaseRow } from './statements.js'

/** Bounds the time for which a new reservation can go unnoticed. */
const FRESH_MS = 10

type Rows = Map<string, LeaseRow>

/** Keeps the rows of a poll for the grant that follows it, which then needs no read of its own. */
export class LastPoll {
  readonly #clock: Clock
  #poll: { readonly connectionId: unknown; readonly rows: Rows; until: number } | undefined

  constructor(clock: Clock) {
    this.#clock = clock
  }

  set(connectionId: unknown, rows: Rows): void {
    this.#poll = { connectionId, rows, until: this.#clock.now() + FRESH_MS }
  }

  /** The rows, however old. They can only serve as a prediction. */
  get rows(): Rows | undefined {
    return this.#poll?.rows
  }

  /** Returns the rows once, if all of `ids` were free. Another connection might lead to a newly promoted server. */
  take(connectionId: unknown, ids: readonly string[]): Rows | undefined {
    const poll = this.#poll
    if (!poll || poll.connectionId !== connectionId || this.#clock.now() > poll.until) return undefined
    poll.until = Number.NEGATIVE_INFINITY
    return ids.every((id) => poll.rows.get(id)?.holding === null) ? poll.rows : undefined
  }
}
