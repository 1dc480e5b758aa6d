import { optionName } from '../util/message-style.js'
import type { Grant } from './attempt.js'
import type { ResolvedAcquireOptions } from './options.js'

/** The monitor remembers at least this many recent keys, and at most twice as many. */
const KEYS = 1_024

type Seen = Pick<Grant, 'fence' | 'receivedAt'>

/** Warns when a key's fencing token does not rise. */
export class FenceMonitor {
  #recent = new Map<string, Seen>()
  #older = new Map<string, Seen>()

  onGrant(key: string, { fence, sentAt, receivedAt }: Grant, { warn }: ResolvedAcquireOptions): void {
    if (fence === 0n) return
    const seen = this.#recent.get(key) ?? this.#older.get(key)
    if (seen && fence <= seen.fence) {
      // The responses to concurrent requests can arrive in either order.
      if (sentAt > seen.receivedAt) warn('HOLDFAST_FENCE_WENT_BACK', describe(key, fence, seen.fence))
      return
    }
    if (this.#recent.size >= KEYS) [this.#older, this.#recent] = [this.#recent, new Map()]
    this.#recent.set(key, { fence, receivedAt })
  }
}

const describe = (key: string, fence: bigint, seen: bigint): string =>
  `The fencing token of ${JSON.stringify(key)} is ${fence}, but it had already reached ${seen}. This happens when ` +
  'the store loses data or is restored from a backup. Guards may now reject current holders and accept stale ones; ' +
  `set ${optionName('fenceFloor')} above every earlier token, or reset the guards if the store has no floor.`
