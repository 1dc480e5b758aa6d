import { onAbort } from '../../util/cancellation.js'
import { quoteInput } from '../../util/redact.js'
import type { Schedule } from './schedule.js'

/** Knows which function each key of one `Leases` instance is scheduled for. One function can have several schedules. */
export class KeyClaims {
  readonly #claims = new Map<string, { readonly work: unknown; schedules: number }>()

  /** The claim ends as soon as the schedule is told to stop. */
  add({ key, stopped }: Schedule, work: unknown): void {
    const claim = this.#claims.get(key) ?? { work, schedules: 0 }
    if (claim.work !== work)
      throw new TypeError(
        `the key ${quoteInput(key)} is already scheduled with another function, and each planned time would run ` +
          'only one of the two. Give each job its own key, pass the same function, or stop the first schedule before ' +
          'you replace it',
      )
    claim.schedules++
    this.#claims.set(key, claim)
    onAbort(stopped, () => --claim.schedules === 0 && this.#claims.delete(key))
  }
}
