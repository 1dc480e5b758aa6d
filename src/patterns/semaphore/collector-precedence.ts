/**
 * Keeps callers of one permit from starving a collector. The collector is the one caller of `acquireMany()` or
 * `runMany()` that may keep some permits while it waits for the rest (see `permit-group.ts`).
 *
 * On some stores, a collector has to poll for its permits. Each permit that becomes free would then go to a process
 * that is closer to the store, or that waits in the store's queue. So once a collector has waited for a while, other
 * processes stop asking for permits until it has finished.
 */
import { ActiveLease } from '../../core/active-lease.js'
import { PartObservers } from '../../core/events.js'
import type { PatternHost } from '../../core/host.js'
import { releaseAfterWork } from '../../core/run.js'
import { sleep } from '../../runtime/environment.js'
import { acquirePart, type CompositeCall, partRequest } from '../composite-call.js'
import { collectorKey, precedenceKey } from '../shared-keys.js'

/**
 * How often a process checks whether another process has a collector. It is also how long a collector must have waited
 * before callers of one permit let it go first.
 */
const INTERVAL_MS = 1_000
/** Once a process has found a collector, it checks this often whether that collector is still waiting. */
export const PRECEDENCE_POLL_MS = 250

/**
 * Runs `collect`, the collector's wait for its permits.
 *
 * While it waits, a collector holds a lease on the *collector key*, which other processes inspect to see how long it
 * has waited. A store with `hasLimitedQueue` (MySQL named locks) may not tell one holder of a key from the next, so a
 * series of collectors would look like one that waits for ever.
 *
 * On that store, a collector that has waited for `INTERVAL_MS` therefore also takes a second key, the *precedence key*.
 * Other processes inspect that one instead, and can tell two collectors apart because it is free between them.
 */
export async function withPrecedence<T>(call: CompositeCall, collect: () => Promise<T>): Promise<T> {
  const { host, key } = call
  if (!host.hasLimitedQueue) return collect()
  const ended = new AbortController()
  const { signal } = ended
  const request = partRequest({ ...call.turnRequest, signal, waitMs: Number.POSITIVE_INFINITY }, new PartObservers())
  const claim = sleep(host.settings.environment.clock, INTERVAL_MS, { signal }).then(() =>
    acquirePart(host, precedenceKey(key), { ...request, options: { ...request.options, heartbeat: true } }),
  )
  try {
    return await collect()
  } finally {
    ended.abort()
    host.track(claim.then((result) => result instanceof ActiveLease && releaseAfterWork(result)))
  }
}

/**
 * Decides when this process's callers of one permit must stand back for a collector in another process.
 *
 * Only callers that began to wait after the collector stand back. If earlier ones did too, a series of collectors could
 * keep them waiting for ever.
 */
export class CollectorPrecedence {
  readonly #host: PatternHost
  readonly #key: string
  #collector: { readonly fence: bigint; readonly since: number } | undefined
  #inspectedAt: number
  #isInspecting = false

  constructor(host: PatternHost, key: string) {
    this.#host = host
    this.#key = host.hasLimitedQueue ? precedenceKey(key) : collectorKey(key)
    this.#inspectedAt = this.#now()
  }

  /** Returns whether a collector has precedence over a caller that began to wait at `startedAt`. */
  isAheadOf(startedAt: number): boolean {
    return this.#collector !== undefined && this.#collector.since < Math.min(startedAt, this.#now() - INTERVAL_MS)
  }

  /**
   * Asks the store whether a collector is waiting, unless it was asked recently. The answer arrives in the background,
   * and affects later calls of `isAheadOf`.
   */
  refresh(): void {
    const sentAt = this.#now()
    if (this.#isInspecting || sentAt < this.#inspectedAt + (this.#collector ? PRECEDENCE_POLL_MS : INTERVAL_MS)) return
    this.#isInspecting = true
    this.#inspectedAt = sentAt
    void this.#host
      .inspect(this.#key)
      .catch(() => null)
      .then((holding) => {
        this.#isInspecting = false
        if (holding?.state !== 'held') this.#collector = undefined
        else if (holding.fence !== this.#collector?.fence || holding.heldForMs !== undefined)
          this.#collector = { fence: holding.fence, since: sentAt - (holding.heldForMs ?? 0) }
      })
  }

  #now(): number {
    return this.#host.settings.environment.clock.now()
  }
}
