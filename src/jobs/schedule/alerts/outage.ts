/** Sums up the times that a failing store kept from starting in this process. Another replica may have run them. */
import type { Clock } from '../../../runtime/environment.js'
import type { JobAlert } from './failure.js'

/** Every replica reports an outage for each of its jobs, so the pauses between its alerts grow quickly. */
const GAP = { firstMs: 900_000, factor: 4, maxMs: 14_400_000 }

export class Outage {
  readonly #clock: Clock
  #latest: { readonly plannedAt: number; readonly summary: string } | undefined
  #unreported = 0
  #alertedAt = Number.NEGATIVE_INFINITY
  #alerts = 0

  constructor(clock: Clock) {
    this.#clock = clock
  }

  add(plannedAt: number, summary: string): void {
    this.#latest = { plannedAt, summary }
    this.#unreported++
  }

  /** Returns an alert for the times that were added since the last one, if it is due. */
  takeAlert(key: string): JobAlert | undefined {
    const gapMs = Math.min(GAP.firstMs * GAP.factor ** Math.max(this.#alerts - 1, 0), GAP.maxMs)
    if (!this.#latest || this.#unreported === 0 || this.#clock.now() < this.#alertedAt + gapMs) return undefined
    const [{ plannedAt, summary }, count] = [this.#latest, this.#unreported]
    this.#alertedAt = this.#clock.now()
    this.#alerts++
    this.#unreported = 0
    return { key, outcome: 'missed', plannedAt: new Date(plannedAt), count, summary, unconfirmed: true }
  }

  /** The history accounts for the times up to `through`. Returns whether that ends an outage. */
  endsWith(through: number | undefined): boolean {
    if (!this.#latest || through === undefined || through < this.#latest.plannedAt) return false
    this.#latest = undefined
    this.#alerts = this.#unreported = 0
    return true
  }
}
