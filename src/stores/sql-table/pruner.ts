import type { Clock } from '../../runtime/environment.js'
import { errorMessage } from '../../util/error-message.js'
import type { Warn } from '../../util/warnings.js'
import type { TableDialect } from './dialect.js'
import { resultWithin } from './within.js'

const EVERY = { grants: 250, ms: 60_000 }
/** More than `EVERY.grants`, so that rows are deleted faster than grants can add them. */
const LIMIT = 1_000
const FAILURES_BEFORE_WARNING = 3
const FINISH_MS = 1_000

/** Deletes expired rows as a side effect of grants, starting with the first, so that no timer or job is needed. */
export class Pruner {
  readonly #dialect: TableDialect
  readonly #clock: Clock
  readonly #warn: Warn
  #grants = 0
  #failures = 0
  #latest = Promise.resolve()
  #dueAt = Number.NEGATIVE_INFINITY

  constructor(dialect: TableDialect, clock: Clock, warn: Warn) {
    this.#dialect = dialect
    this.#clock = clock
    this.#warn = warn
  }

  onGrant(): void {
    if (++this.#grants >= EVERY.grants || this.#clock.now() >= this.#dueAt) this.#latest = this.#prune()
  }

  /** Waits briefly for a running deletion, which a short-lived process would otherwise cut off every time. */
  finish(): Promise<void> {
    return resultWithin(this.#clock, FINISH_MS, this.#latest)
  }

  async #prune(): Promise<void> {
    this.#grants = 0
    this.#dueAt = this.#clock.now() + EVERY.ms
    try {
      if ((await this.#dialect.prune(LIMIT)) >= LIMIT) this.#dueAt = Number.NEGATIVE_INFINITY
      this.#failures = 0
    } catch (error) {
      if (++this.#failures < FAILURES_BEFORE_WARNING) return
      this.#warn(
        'HOLDFAST_PRUNE_FAILED',
        `Could not delete expired leases, so the table may grow: ${errorMessage(error)}. ` +
          "Check the user's DELETE permission and statement timeout.",
      )
    }
  }
}
