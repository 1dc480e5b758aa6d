/**
 * A token is normally the server's time, so it rises even if a restore brings back an older entry. A floor ahead of
 * the clock ends that: the counter is then the only record of the tokens that have been used.
 */
import type { CallOptions, Finding, Key } from '../../store.js'
import { BoundedMap } from '../../util/bounded-map.js'
import type { Entries } from './entries.js'
import { keyHash, micros, type Snapshot } from './entry.js'

/** The counter of this entry is the highest floor that was ahead of the clock. Only `probe()` depends on it. */
const FLOOR: Key = { namespace: '', name: 'fence floor' }
const MAX_KEYS = 1_024
/** A store warns when it has created this many entries that a floor keeps for longer than this. */
const LASTING = { entries: 1_000, ms: 86_400_000 }
const ADVICE = 'set fenceFloor above every token that was issued before the restore'

function untilPassed(counter: bigint): string {
  const date = new Date(Number(counter / 1000n))
  return Number.isNaN(date.getTime()) ? '' : ` until ${date.toISOString()}`
}

export class Floors<V> {
  readonly #entries: Entries<V>
  readonly #location: string
  /** The highest counters of the keys that were last seen ahead of the clock. */
  readonly #counters = new BoundedMap<string, bigint>(MAX_KEYS)
  #published = 0n
  #lastingEntries = 0

  constructor(entries: Entries<V>, location: string) {
    this.#entries = entries
    this.#location = location
  }

  /** Returns the highest counter of the key that this store has seen ahead of the clock, or 0. */
  highestSeen(key: Key): bigint {
    return (this.#counters.size > 0 && this.#counters.get(keyHash(key))) || 0n
  }

  /** Remembers a counter that the server has stored. */
  remember(key: Key, counter: bigint, now: number): void {
    if (!this.#isAhead(counter, now) || counter <= this.highestSeen(key)) return
    this.#counters.setNewest(keyHash(key), counter)
  }

  /** Counts a new entry. It must stay until the clock has passed its counter, or its next token would be lower. */
  onCreated(counter: bigint, now: number): void {
    if (counter <= micros(now + LASTING.ms) || ++this.#lastingEntries !== LASTING.entries) return
    this.#entries.warnings.warn(
      'HOLDFAST_ENTRIES_KEPT',
      `At least ${LASTING.entries} entries at ${this.#location} cannot be deleted${untilPassed(counter)}, because ` +
        "fenceFloor has put their tokens ahead of the server's clock. Every new key adds one. Set the floor only " +
        'for the keys that need it.',
      'floor',
    )
  }

  warnOfRepeat(key: Key, seen: bigint): void {
    this.#entries.warnings.warn(
      'HOLDFAST_FENCE_WENT_BACK',
      `The fencing token of ${JSON.stringify(key.name)} at ${this.#location} went back after reaching ${seen}, as it ` +
        `does when a backup is restored or an entry is deleted. Other keys and processes can repeat tokens; ${ADVICE}.`,
    )
  }

  /** Records a floor for `findings`, without delaying the lease. */
  publish(floor: bigint, now: number): void {
    // One record serves until the clock has passed it, so a floor that keeps rising costs no further requests.
    if (!this.#isAhead(floor, now) || this.#isAhead(this.#published, now)) return
    this.#published = floor
    this.#entries.inBackground((call) =>
      this.#entries.update(FLOOR, call, ({ state }) => ({
        result: true,
        ...(BigInt(state.counter) < floor && { change: { counter: String(floor) } }),
      })),
    )
  }

  async findings(call: CallOptions): Promise<Finding[]> {
    const { state, now }: Snapshot = await this.#entries.read(FLOOR, call)
    if (!this.#isAhead(BigInt(state.counter), now)) return []
    const until = untilPassed(BigInt(state.counter))
    const message =
      `the fence floor ${state.counter} is ahead of the server's clock${until}, so restoring a backup would repeat ` +
      `fencing tokens; after a restore, ${ADVICE}. The entries of the keys that use the floor are not deleted meanwhile`
    return [{ level: 'warning', message }]
  }

  /** A new entry's counter starts one margin ahead, and servers differ by up to another. */
  #isAhead(token: bigint, now: number): boolean {
    return token > micros(now + 2 * this.#entries.marginMs + 1_000)
  }
}
