/** This many hints in a row are followed without delay, which covers ordinary contention. */
const BURST = 16

/** A token bucket for requests caused by hints, so that a store's false hints cannot start a retry storm. */
export class HintLimiter {
  readonly #intervalMs: number
  #fullAt = Number.NEGATIVE_INFINITY

  /** After the burst, one request is allowed every `intervalMs`. */
  constructor(intervalMs: number) {
    this.#intervalMs = intervalMs
  }

  /** The earliest time for the next request. */
  get allowedAt(): number {
    return this.#fullAt - (BURST - 1) * this.#intervalMs
  }

  record(requestAt: number): void {
    // A request that was sent early empties the bucket, but does not overdraw it.
    const fullAt = Math.max(this.#fullAt, requestAt) + this.#intervalMs
    this.#fullAt = Math.min(fullAt, requestAt + BURST * this.#intervalMs)
  }
}
