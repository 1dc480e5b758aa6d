/** The interval between ticks. A measured pause is too long by up to this much. */
export const PAUSE_RESOLUTION_MS = 100
/** Shorter gaps between ticks are ordinary timer jitter. */
export const MIN_GAP_MS = 2 * PAUSE_RESOLUTION_MS
const MAX_GAPS = 16

/** Derives the pauses of the event loop from the gaps between the ticks of a timer. */
export class PauseLog {
  /** Newest and shortest first: a gap replaces the earlier ones that are no longer. */
  #gaps: { readonly from: number; readonly to: number }[] = []
  #tickedAt = Number.POSITIVE_INFINITY

  tick(now: number): void {
    const gapMs = now - this.#tickedAt
    if (gapMs >= MIN_GAP_MS) {
      const longer = this.#gaps.filter(({ from, to }) => to - from > gapMs)
      this.#gaps = [{ from: this.#tickedAt, to: now }, ...longer].slice(0, MAX_GAPS)
    }
    this.#tickedAt = now
  }

  /** The time until the next tick is not a pause. */
  stop(): void {
    this.#tickedAt = Number.POSITIVE_INFINITY
  }

  /** Returns the longest pause between `since` and `now`, including one that has not ended, or 0. */
  longest(since: number, now: number): number {
    let longestMs = now - this.#tickedAt >= MIN_GAP_MS ? now - Math.max(this.#tickedAt, since) : 0
    for (const { from, to } of this.#gaps) {
      if (to <= since) break
      longestMs = Math.max(longestMs, to - Math.max(from, since))
    }
    return longestMs
  }
}
