/**
 * Guesses what a read would return, so that a write can go without one. A wrong guess only costs time: the write's
 * condition checks the entry, and its reply checks the time.
 */
import type { Clock } from '../../runtime/environment.js'
import type { Key } from '../../store.js'
import { keyId } from '../shared/key-id.js'
import type { CasRead } from './backend.js'
import { decode, type Snapshot } from './entry.js'
import type { ServerTime } from './server-clocks.js'

/** Limits the drift of the estimated time, and the chance that a restored server has used a version again. */
const MAX_AGE_MS = 30_000
/** The size of what is remembered, in characters. It allows for about 4,000 ordinary entries. */
const SIZE = { max: 4_000_000, perEntry: 600 }
/** A write is expected to execute within the last round trip and some jitter. Leases expire that much later. */
const LEAD = { jitterMs: 50, maxMs: 250 }
/** After a wrong guess, a call must still have time to read the entry and its reservation, and to write. */
const MIN_ROUND_TRIPS = 5
/** How long a failed creation can count against a quota. Kubernetes recounts every five minutes. */
const CHARGED_MS = 300_000

interface Known<V> extends CasRead<V> {
  readonly at: number
  readonly size: number
}

export class Guesses<V> {
  /** Set once the backend has reported the version and time of a write. */
  isEnabled = false
  readonly #clock: Clock
  readonly #resolutionMs: number
  readonly #marginMs: number
  /** Ordered by `at`. */
  readonly #known = new Map<string, Known<V>>()
  #size = 0
  /** The server's clock had reached `serverMs` at the local time `at`. */
  #time: { readonly serverMs: number; readonly at: number; readonly roundTripMs: number } | undefined
  /** The local wall time at `#time.at`. */
  #wall = 0
  /** Set if the last reading was far ahead of the one before. If it is wrong, it must not spread to other keys. */
  #hasJumped = false
  /** Whether the last unfamiliar key had no entry. */
  #expectsNewKeys = false
  #readsNewKeysUntil = Number.NEGATIVE_INFINITY

  constructor(clock: Clock, resolutionMs: number, marginMs: number) {
    this.#clock = clock
    this.#resolutionMs = resolutionMs
    this.#marginMs = marginMs
  }

  guess(key: Key, timeoutMs = Number.POSITIVE_INFINITY): Snapshot<V> | undefined {
    if (!this.isEnabled || !this.#time || this.#hasJumped) return undefined
    const { serverMs, at, roundTripMs } = this.#time
    const known = this.#known.get(keyId(key))
    const localNow = this.#clock.now()
    if (localNow - (known?.at ?? at) > MAX_AGE_MS || MIN_ROUND_TRIPS * roundTripMs > timeoutMs) return undefined
    // The monotonic clock can stop during a suspend.
    if (Math.abs(this.#clock.wall() - this.#wall - (localNow - at)) > LEAD.maxMs) return undefined
    if (known ? known.entry?.foreign : !this.#expectsNewKeys) return undefined
    if (!known?.entry && localNow < this.#readsNewKeysUntil) return undefined
    const now = Math.floor(serverMs + localNow - at)
    const leadMs = Math.min(roundTripMs + LEAD.jitterMs, LEAD.maxMs)
    // Only a real reading decides that something has expired.
    const snapshot = decode(known?.entry, now, this.#marginMs, known?.nowMs)
    if (snapshot.state.lease && snapshot.state.freeAt <= now + leadMs) return undefined
    return { ...snapshot, roundTripMs, guess: { executesBy: () => now + leadMs + this.#clock.now() - localNow } }
  }

  /** Records a reply to a request that was sent at `sentAt`. */
  learn(key: Key, entry: CasRead<V>['entry'], time: ServerTime, sentAt: number, source: 'read' | 'write'): void {
    const at = this.#clock.now()
    this.#learnTime(time, at, at - sentAt)
    if (key.namespace === '') return
    const id = keyId(key)
    const known = this.#known.get(id)
    if (source === 'read' && !known) this.#expectsNewKeys = !entry
    // A read can be older than a write whose reply has overtaken it.
    if (!this.isEnabled || (source === 'read' && known && known.at > sentAt)) return
    const size = SIZE.perEntry + id.length + (entry?.value?.length ?? 0)
    this.#remove(id)
    this.#known.set(id, { entry, nowMs: time.nowMs - time.aheadMs, at, size })
    this.#size += size
    while (this.#size > SIZE.max) this.#remove(this.#known.keys().next().value as string)
  }

  /** Stops guessing that keys are new, for as long as the server may charge for the last such mistake. */
  suspendCreations(): void {
    this.#readsNewKeysUntil = this.#clock.now() + CHARGED_MS
  }

  /** After a failed request, the server may come back from a backup and repeat its versions. */
  forget(): void {
    this.#known.clear()
    this.#size = 0
    this.#expectsNewKeys = false
  }

  /** A clock that reports whole seconds is known better from several readings than from the last one. */
  #learnTime({ nowMs, behindMs, aheadMs }: ServerTime, at: number, roundTripMs: number): void {
    const expectedMs = this.#time ? this.#time.serverMs + at - this.#time.at : nowMs
    const isPlausible = expectedMs > nowMs && expectedMs <= nowMs + this.#resolutionMs + roundTripMs
    this.#wall = this.#clock.wall()
    this.#hasJumped = nowMs > expectedMs + this.#marginMs + LEAD.maxMs
    this.#time = behindMs || aheadMs ? undefined : { serverMs: isPlausible ? expectedMs : nowMs, at, roundTripMs }
  }

  #remove(id: string): void {
    this.#size -= this.#known.get(id)?.size ?? 0
    this.#known.delete(id)
  }
}
