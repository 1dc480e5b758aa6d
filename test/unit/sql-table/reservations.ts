import type { Clock } from '../../../src/runtime/environment.js'
import type { Holding, Key } from '../../../src/store.js'
import {
  type Reservation,
  reservationKey,
  type TableClaim,
  type TableGrant,
} from '../../../src/stores/sql-table/dialect.js'

/** The reservation rows of a simulated lease table. */
export class Reservations {
  readonly #clock: Clock
  readonly #rows = new Map<string, { label: string; since: number; until: number }>()

  constructor(clock: Clock) {
    this.#clock = clock
  }

  read(key: Key): Holding | undefined {
    const [row, now] = [this.#rows.get(key.name), this.#clock.now()]
    if (!row || row.until <= now) return undefined
    return { key, state: 'kept', fence: 0n, label: row.label, heldForMs: now - row.since, remainingMs: row.until - now }
  }

  write(batch: readonly Reservation[], label: string): void {
    for (const { key, waitedMs, lifetimeMs } of batch) {
      const [found, now] = [this.read(reservationKey(key)), this.#clock.now()]
      if (!found || found.label === label || (found.heldForMs ?? 0) < waitedMs)
        this.#rows.set(reservationKey(key).name, { label, since: now - waitedMs, until: now + lifetimeMs })
    }
  }

  refusalOf({ key, yieldsExceptTo }: TableClaim): TableGrant | undefined {
    const found = yieldsExceptTo && this.read(reservationKey(key))
    return found && found.label !== yieldsExceptTo ? { kind: 'held', retryAfterMs: found.remainingMs } : undefined
  }
}
