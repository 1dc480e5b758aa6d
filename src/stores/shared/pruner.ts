import type { Clock } from '../../runtime/environment.js'
import { shortMessage } from '../../util/short-form.js'
import type { Warn } from '../../util/warnings.js'
import { finishWithin } from '../../util/within.js'

/** The number of writes doubles while nothing has expired, because a search may scan every live row. */
const EVERY = { writes: 250, maxWrites: 16_000, ms: 60_000 }
/** More than `EVERY.writes`, so that rows are deleted faster than they are added. */
const LIMITS = { leases: 1_000, records: 500 }
const FAILURES_BEFORE_WARNING = 3
const FINISH_MS = 1_000

/** Deletes up to `limit` expired rows, and returns their number. */
type Prune = (limit: number) => Promise<number>

/** Deletes expired rows as a side effect of writes, starting with the first, so that no timer or job is needed. */
export class Pruner {
  readonly #rows: keyof typeof LIMITS
  readonly #clock: Clock
  readonly #warn: Warn
  #writes = 0
  #interval = EVERY.writes
  #failures = 0
  #latest = Promise.resolve()
  #dueAt = Number.NEGATIVE_INFINITY

  constructor(rows: keyof typeof LIMITS, clock: Clock, warn: Warn) {
    this.#rows = rows
    this.#clock = clock
    this.#warn = warn
  }

  onWrite(prune: Prune): void {
    if (++this.#writes >= this.#interval || this.#clock.now() >= this.#dueAt) this.#latest = this.#prune(prune)
  }

  /** Waits briefly for a running deletion, which a short-lived process would otherwise cut off every time. */
  finish(): Promise<void> {
    return finishWithin(this.#clock, FINISH_MS, this.#latest)
  }

  async #prune(prune: Prune): Promise<void> {
    const writes = this.#writes
    this.#writes = 0
    this.#dueAt = this.#clock.now() + EVERY.ms
    try {
      const limit = LIMITS[this.#rows]
      const deleted = await prune(limit)
      const isWasted = deleted === 0 && writes >= EVERY.writes
      this.#interval = isWasted ? Math.min(writes * 2, EVERY.maxWrites) : EVERY.writes
      if (deleted >= limit) this.#dueAt = Number.NEGATIVE_INFINITY
      this.#failures = 0
    } catch (error) {
      if (++this.#failures < FAILURES_BEFORE_WARNING) return
      this.#warn(
        'HOLDFAST_PRUNE_FAILED',
        `Could not delete expired ${this.#rows}, so the table may grow: ${shortMessage(error)}. ` +
          "Check the user's DELETE permission and statement timeout.",
      )
    }
  }
}
