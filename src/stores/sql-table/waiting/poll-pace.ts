import { BoundedMap } from '../../../util/bounded-map.js'

const MAX_KEYS = 1_024
/** The ceiling is above the ordinary interval, so that a single poll that finds a key idle changes nothing. */
const LIMIT_MS = { floor: 3, ceiling: 40 }

/**
 * Shortens the poll interval of a key that is often found idle while it is wanted, which happens when a few processes
 * take brief turns. With more processes or longer leases, the key is rarely idle, and more polls would gain nothing.
 * Every store sees the same share of idle time, so one that has been winning does not poll faster than the others.
 */
export class PollPace {
  readonly #limits = new BoundedMap<string, number>(MAX_KEYS)

  /** Returns the longest useful interval for a key with a young lease. */
  limitMs(id: string): number {
    return this.#limits.get(id) ?? LIMIT_MS.ceiling
  }

  /** The steps cancel out if about one poll in five finds the key idle. The added constant makes stores converge. */
  onPoll(id: string, isIdle: boolean): void {
    const ms = isIdle ? this.limitMs(id) * 0.7 : this.limitMs(id) * 1.06 + 0.25
    if (ms >= LIMIT_MS.ceiling) this.#limits.delete(id)
    else this.#limits.setNewest(id, Math.max(ms, LIMIT_MS.floor))
  }
}
