import type { Lease } from '../../core/lease.js'
import { MIN_P99_SAMPLES } from '../../core/ttl-rule.js'
import { StoreUnavailableError } from '../../errors.js'
import { sleep, systemEnvironment } from '../../runtime/environment.js'

/** Limits the load on the store to 100 renewals per second. */
const INTERVAL_MS = 10
const RETRY_MS = 250

export interface Heartbeat {
  readonly samples: number
  /** If false, `p99Ms` is the slowest renewal. */
  readonly enoughSamples: boolean
  readonly failures: number
  readonly p50Ms: number
  readonly p99Ms: number
  readonly maxMs: number
  readonly histogram: readonly { readonly upToMs: number; readonly count: number }[]
}

/** Times the renewals of one lease, one at a time, since concurrent ones could queue behind each other. */
export class Renewals {
  readonly latencies: number[] = []
  failures = 0
  lastError: StoreUnavailableError | undefined

  /** @throws if the lease is lost, or no renewal succeeds. */
  async measure(lease: Lease, timeoutMs: number, isDone: () => boolean): Promise<void> {
    const { clock } = systemEnvironment()
    let hasSucceeded = false
    do {
      const sentAt = clock.now()
      const isRenewed = await this.#renew(lease)
      const latencyMs = clock.now() - sentAt
      hasSucceeded ||= isRenewed
      // Leaving out timeouts would hide the slowest renewals.
      if (isRenewed || latencyMs >= timeoutMs) this.latencies.push(latencyMs)
      await sleep(clock, isRenewed ? INTERVAL_MS - latencyMs : RETRY_MS, { keepAlive: true })
    } while (!isDone())
    if (!hasSucceeded) throw this.lastError
  }

  async #renew(lease: Lease): Promise<boolean> {
    try {
      await lease.renew()
      return true
    } catch (error) {
      if (!(error instanceof StoreUnavailableError)) throw error
      this.failures++
      this.lastError = error
      return false
    }
  }
}

export function summarize({ latencies, failures }: Pick<Renewals, 'latencies' | 'failures'>): Heartbeat {
  const sorted = Float64Array.from(latencies).sort()
  const percentile = (percent: number) => sorted[Math.ceil((sorted.length * percent) / 100) - 1] ?? 0
  return {
    samples: sorted.length,
    enoughSamples: sorted.length >= MIN_P99_SAMPLES,
    failures,
    p50Ms: percentile(50),
    p99Ms: percentile(99),
    maxMs: percentile(100),
    histogram: histogramOf(sorted),
  }
}

const BOUNDS_PER_DECADE = [1, 2, 3, 5, 7]

/** Counts values in roughly logarithmic buckets, from the first that is used to the last. */
function histogramOf(sorted: Float64Array): Heartbeat['histogram'] {
  const buckets = []
  for (let decade = 1, counted = 0; counted < sorted.length; decade *= 10) {
    for (const bound of BOUNDS_PER_DECADE) {
      const upToMs = (bound * decade) / 10
      const total = sorted.findLastIndex((value) => value <= upToMs) + 1
      if (total > 0 && counted < sorted.length) buckets.push({ upToMs, count: total - counted })
      counted = total
    }
  }
  return buckets
}
