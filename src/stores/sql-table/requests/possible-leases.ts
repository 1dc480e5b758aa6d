import type { Clock } from '../../../runtime/environment.js'
import type { ClaimRef } from '../../../store.js'
import { BoundedMap } from '../../../util/bounded-map.js'
import { claimId } from '../dialect.js'

const MIN_SWEEP_SIZE = 256
const MAX_SIZE = 100_000

export interface Lifetime extends ClaimRef {
  readonly ttlMs: number
  readonly lockDelayMs: number
  readonly minHoldMs?: number
}

/** The leases that the server has granted to this store, or may have. Only their releases outlast their calls. */
export class PossibleLeases {
  readonly #clock: Clock
  readonly #endsAt = new BoundedMap<string, number>(MAX_SIZE)
  #sweepSize = MIN_SWEEP_SIZE

  constructor(clock: Clock) {
    this.#clock = clock
  }

  /** Records a request that may have begun or extended a lease. */
  add(lease: Lifetime): void {
    const [id, now] = [claimId(lease), this.#clock.now()]
    const endsAt = now + Math.max(lease.ttlMs + lease.lockDelayMs, lease.minHoldMs ?? 0)
    this.#endsAt.set(id, Math.max(endsAt, this.#endsAt.get(id) ?? endsAt))
    if (this.#endsAt.size < this.#sweepSize) return
    // A lease that was lost or detached may never be released.
    for (const [each, at] of this.#endsAt) if (at <= now) this.#endsAt.delete(each)
    this.#sweepSize = Math.max(2 * this.#endsAt.size, MIN_SWEEP_SIZE)
  }

  has(ref: ClaimRef): boolean {
    return this.#clock.now() < (this.#endsAt.get(claimId(ref)) ?? Number.NEGATIVE_INFINITY)
  }

  delete(ref: ClaimRef): void {
    this.#endsAt.delete(claimId(ref))
  }
}
