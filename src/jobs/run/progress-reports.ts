/** Keeps the latest counts of `lease.reportProgress()`, and decides when they are stored. */

import type { ProgressCounts } from '../../core/progress.js'
import type { Clock, Timer } from '../../runtime/environment.js'

/** How long new counts wait. A shorter run stores them only with its end. */
const DELAY_MS = 5_000

export class ProgressReports {
  latest: ProgressCounts | undefined
  readonly #clock: Clock
  readonly #save: () => Promise<boolean>
  /** Stays set during the write, so that a slow store gets one at a time. */
  #timer: Timer | undefined
  #isStopped = false

  /** `save` stores `latest`, and resolves with whether it has. */
  constructor(clock: Clock, save: () => Promise<boolean>) {
    this.#clock = clock
    this.#save = save
  }

  set(counts: ProgressCounts): void {
    if (this.latest?.every((count, index) => count === counts[index])) return
    this.latest = counts
    this.#plan()
  }

  stop(): void {
    this.#isStopped = true
    this.#timer?.cancel()
  }

  #plan(): void {
    if (!this.#isStopped) this.#timer ??= this.#clock.timer(DELAY_MS, () => void this.#report())
  }

  async #report(): Promise<void> {
    const counts = this.latest
    const isSaved = await this.#save()
    this.#timer = undefined
    if (!isSaved || this.latest !== counts) this.#plan()
  }
}
