import { isDisabled, type LeaseMonitor, longPauseSince, type MonitoredOptions } from '../../core/ttl-monitor.js'
import { PAUSE_RESOLUTION_MS } from '../../runtime/pause-log.js'
import { formatMs } from '../../util/message-style.js'

/**
 * Compares blocks of the application's event loop with `maxBlockedMs`. Latency and pauses of the whole process are left
 * to a `TtlMonitor`.
 */
export class BlockMonitor implements LeaseMonitor {
  readonly #maxBlockedMs: number
  readonly #thread: string

  constructor(maxBlockedMs: number, thread: 'heartbeat thread' | 'standby thread') {
    this.#thread = thread
    this.#maxBlockedMs = maxBlockedMs
  }

  checkLatency(): void {}

  checkPauses(options: MonitoredOptions, _ttlMs: number, since: number): void {
    const blockedMs = this.#blockAround(options, since)
    if (blockedMs - PAUSE_RESOLUTION_MS <= this.#maxBlockedMs / 2 || !options.heartbeat || isDisabled()) return
    options.warn(
      'HOLDFAST_LONG_PAUSE',
      `The event loop has been blocked or paused for about ${formatMs(blockedMs)}, and the ${this.#thread} stops ` +
        `renewing leases after ${formatMs(this.#maxBlockedMs)}. If such blocks are expected, increase maxBlockedMs.`,
      'maxBlockedMs',
    )
  }

  pauseBeforeExpiry(options: MonitoredOptions, ttlMs: number, since: number, lastError: unknown): number | undefined {
    const blockedMs = this.#blockAround(options, since)
    if (blockedMs > this.#maxBlockedMs) return blockedMs
    // A failed renewal shows that the worker was running, so a shorter block did no harm.
    return lastError === undefined ? longPauseSince(options, ttlMs, since) : undefined
  }

  /** Renewals continue during a block, so it can have begun long before the latest one. */
  #blockAround({ environment }: MonitoredOptions, renewedAt: number): number {
    return environment.clock.longestPauseSince?.(renewedAt - 2 * this.#maxBlockedMs) ?? 0
  }
}
