import { optionName } from '../util/message-style.js'
import type { Grant } from './attempt.js'
import type { ResolvedAcquireOptions } from './options.js'

/** Allows for a server whose clock is ahead of this one. */
const MARGIN_MS = 60_000
/** The monitor remembers at least this many recent keys, and at most twice as many. */
const KEYS = 1_024

type Seen = Pick<Grant, 'fence' | 'receivedAt'>

/**
 * Warns when a key's fencing token does not rise. Tokens that follow the clock survive the loss of a store's data, so
 * only those that a floor or a promotion has put ahead of it are remembered.
 */
export class FenceMonitor {
  #recent = new Map<string, Seen>()
  #older = new Map<string, Seen>()
  /** Tokens up to this one are known not to be ahead, without reading the clock. */
  #horizon = 0n

  onGrant(key: string, { fence, sentAt, receivedAt }: Grant, { environment, warn }: ResolvedAcquireOptions): void {
    const seen = this.#recent.size > 0 && (this.#recent.get(key) ?? this.#older.get(key))
    if (seen && fence <= seen.fence) {
      // The responses to concurrent requests can arrive in either order.
      if (sentAt > seen.receivedAt) warn('HOLDFAST_FENCE_WENT_BACK', describe(key, fence, seen.fence))
      return
    }
    if (fence > this.#horizon) this.#horizon = BigInt(Math.floor(environment.clock.wall()) + MARGIN_MS) * 1_000n
    if (fence <= this.#horizon) return
    if (this.#recent.size >= KEYS) [this.#older, this.#recent] = [this.#recent, new Map()]
    this.#recent.set(key, { fence, receivedAt })
  }
}

const describe = (key: string, fence: bigint, seen: bigint): string =>
  `The fencing token of ${JSON.stringify(key)} is ${fence}, but it had already reached ${seen}. This happens when ` +
  'the store loses data or is restored from a backup. Guards may now reject current holders and accept stale ones; ' +
  `set ${optionName('fenceFloor')} above every token that was issued before.`
