/**
 * The longest time before the leader learns of a message that a follower received. Followers report every half tick,
 * and a tick is at most half of the minimum session timeout.
 */
const TOLD_AFTER = { part: 1 / 4, ms: 50 }
/** How many send times are recorded per session timeout. */
const STEPS = 64

/**
 * Computes the local time until which a session is guaranteed to be alive. Ping responses prove nothing: a partitioned
 * server keeps serving pings and reads while the leader expires the session.
 */
export class Lifetime {
  readonly #timeoutMs: number
  /** Send times on the current connection, oldest first. */
  #sent: number[]
  #until: number

  /** @param begunAt When the request that created the session was sent. */
  constructor(timeoutMs: number, begunAt: number) {
    this.#timeoutMs = timeoutMs
    this.#sent = [begunAt]
    this.#until = begunAt + timeoutMs
  }

  /** The leader cannot expire the session before this time. */
  get certainUntil(): number {
    return this.#until
  }

  /** Records that the session moved to a new connection, which requires the leader to revalidate it. */
  resumed(sentAt: number): void {
    this.#sent = [sentAt]
    this.#until = Math.max(this.#until, sentAt + this.#timeoutMs)
  }

  sent(at: number): void {
    const last = this.#sent.at(-1) ?? Number.NEGATIVE_INFINITY
    if (at - last >= this.#timeoutMs / STEPS) this.#sent.push(at)
  }

  /**
   * Records that a request sent at `sentAt` was committed. The leader then knows of all sufficiently older messages.
   */
  agreed(sentAt: number): void {
    const knownAt = sentAt - this.#timeoutMs * TOLD_AFTER.part - TOLD_AFTER.ms
    const next = this.#sent.findIndex((at) => at > knownAt)
    const known = next === -1 ? this.#sent.length : next
    if (known === 0) return
    this.#until = Math.max(this.#until, (this.#sent[known - 1] ?? 0) + this.#timeoutMs)
    this.#sent = this.#sent.slice(known - 1)
  }
}
