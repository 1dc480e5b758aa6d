import { ActiveLease } from '../../core/active-lease.js'
import { PartObservers } from '../../core/events.js'
import type { PatternHost } from '../../core/host.js'
import { releaseAfterWork } from '../../core/run.js'
import { sleep } from '../../runtime/environment.js'
import { acquirePart, type CompositeCall, partRequest } from '../composite-call.js'
import { collectorKey, precedenceKey } from '../shared-keys.js'

/** How often a waiting process looks for a collector, and how long that collector must have waited. */
const INTERVAL_MS = 1_000
/** How often it looks while it defers to a collector. */
export const PRECEDENCE_POLL_MS = 250

/**
 * On a store with a limited queue, holds the precedence key from one interval into `collect` until its end. Such a
 * store may not tell one holder of the collector key from the next, but this key is free for an interval between them.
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
 * Decides when callers of one permit defer to a caller of `acquireMany()` in another process. A collector
 * that has to poll would otherwise lose every permit to processes that are closer to the store, or in its queue. Only
 * later callers defer to it, so a series of collectors cannot starve them in turn.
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

  /** Looks for a collector in the background, if that is due. */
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
