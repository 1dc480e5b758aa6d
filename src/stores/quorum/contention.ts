import type { Key } from '../../store.js'
import { keyId } from '../shared/key-id.js'
import type { Member } from './member.js'

/** A queued waiter asks again this often, because it gets no hint from an arbiter that has failed. */
const POLL_MS = 2_000
/** With many waiters the interval grows, so that a process sends at most one such request per millisecond. */
const POLL_MS_PER_WAITER = 1
/** Only recent entries matter, so each record of keys is cleared at this size. */
const MAX_KEYS = 1_024
/** How long waiters use a queue that was found at another member than their arbiter. */
const OTHER_QUEUE_MS = 30_000

/** What this process knows about the waiters for each key. */
export class Contention {
  readonly #waiters = new Map<string, { count: number; checkedAt: number }>()
  #total = 0
  /** The keys that this process held without the arbiter's vote, each with the time until which that matters. */
  readonly #overtaken = new Map<string, number>()
  /** The keys for which the latest caller of this process had to queue, each with the time until which that matters. */
  readonly #busy = new Map<string, number>()
  /** The keys for which a waiter lost its place by asking all members too early, until they are no longer busy. */
  readonly #lostPlaces = new Set<string>()
  readonly #otherQueues = new Map<string, { member: Member; until: number }>()

  /** Registers a local waiter for the key. Returns a function that removes it. */
  addWaiter(key: Key, now: number): () => void {
    const id = keyId(key)
    const entry = this.#waiters.getOrInsertComputed(id, () => ({ count: 0, checkedAt: now }))
    entry.count++
    this.#total++
    let isRegistered = true
    return () => {
      if (!isRegistered) return
      isRegistered = false
      this.#total--
      if (--entry.count === 0) this.#waiters.delete(id)
    }
  }

  /** Whether the key has local waiters, or probably remote ones. A request to all members would take their votes. */
  expectsWaiters(key: Key, now: number): boolean {
    if (this.#total > 0 && this.#waiters.has(keyId(key))) return true
    return this.#busy.size > 0 && now < (this.#busy.get(keyId(key)) ?? now)
  }

  recordBusy(key: Key, until: number): void {
    if (this.#busy.size >= MAX_KEYS) this.#busy.clear()
    this.#busy.set(keyId(key), until)
  }

  forgetBusy(key: Key): void {
    if (this.#busy.size > 0) this.#busy.delete(keyId(key))
    if (this.#lostPlaces.size > 0) this.#lostPlaces.delete(keyId(key))
  }

  recordLostPlace(key: Key): void {
    if (this.#lostPlaces.size >= MAX_KEYS) this.#lostPlaces.clear()
    this.#lostPlaces.add(keyId(key))
  }

  hasLostPlace(key: Key): boolean {
    return this.#lostPlaces.size > 0 && this.#lostPlaces.has(keyId(key))
  }

  get pollMs(): number {
    return Math.max(POLL_MS, this.#total * POLL_MS_PER_WAITER)
  }

  /** Returns true, once in each interval, to tell one of the key's waiters to look beyond the arbiter. */
  takeCheck(key: Key, now: number, intervalMs: number): boolean {
    const entry = this.#waiters.get(keyId(key))
    if (!entry || now < entry.checkedAt + intervalMs) return false
    entry.checkedAt = now
    return true
  }

  /** Records that a waiter may have the arbiter's vote. A loop of single attempts would otherwise starve it. */
  recordOvertaking(key: Key, until: number): void {
    if (this.#overtaken.size >= MAX_KEYS) this.#overtaken.clear()
    this.#overtaken.set(keyId(key), until)
  }

  recordOtherQueue(key: Key, member: Member, now: number): void {
    if (this.#otherQueues.size >= MAX_KEYS) this.#otherQueues.clear()
    this.#otherQueues.set(keyId(key), { member, until: now + OTHER_QUEUE_MS })
  }

  /** Returns the one of `candidates` at which other processes were recently seen to wait for the key. */
  otherQueue(key: Key, candidates: readonly Member[], now: number): Member | undefined {
    const entry = this.#otherQueues.get(keyId(key))
    return entry && now < entry.until && candidates.includes(entry.member) ? entry.member : undefined
  }

  hasOvertaken(key: Key, now: number): boolean {
    return this.#overtaken.size > 0 && now < (this.#overtaken.get(keyId(key)) ?? now)
  }
}
