import type { Environment, Timer } from '../../runtime/environment.js'
import type { Claim, Holding, Key, Watch } from '../../store.js'
import { keyId } from '../shared/key-id.js'
import { resultWithin } from '../shared/within.js'
import { MAX_BATCH, type TableDialect } from './dialect.js'

const INTERVAL_MS = { min: 20, max: 250, perKey: 0.2, afterError: 1_000 }
/** A poll on a dead connection may never return. */
const POLL_TIMEOUT_MS = 5_000
/** A waiter that has not won the key after this many hints moves to the back, so that it cannot block the others. */
const HINTS_PER_WAITER = 12

/** The longer a lease has been held, the less likely it is to end soon. */
export const pollInterval = (heldForMs: number): number =>
  Math.min(Math.max(heldForMs / 10, INTERVAL_MS.min), INTERVAL_MS.max)

interface WatchedKey {
  readonly key: Key
  readonly waiters: Set<{ readonly onHint: () => void; hints: number }>
  hintedAt: number
  seen: { readonly holding: Pick<Holding, 'label'>; readonly freshUntil: number } | undefined
}

/** Reads all the keys that a store's waiters want in one statement, and wakes one waiter for each free key. */
export class Poller {
  readonly #dialect: TableDialect
  readonly #environment: Environment
  readonly #keys = new Map<string, WatchedKey>()
  #next: { readonly at: number; readonly timer: Timer } | undefined
  #isPolling = false

  constructor(dialect: TableDialect, environment: Environment) {
    this.#dialect = dialect
    this.#environment = environment
  }

  watch(key: Key, onHint: () => void): Watch {
    const id = keyId(key)
    let watched = this.#keys.get(id)
    if (!watched) {
      watched = { key, waiters: new Set(), hintedAt: Number.NEGATIVE_INFINITY, seen: undefined }
      this.#keys.set(id, watched)
      this.#schedule(INTERVAL_MS.min)
    }
    const { waiters } = watched
    const waiter = { onHint, hints: 0 }
    waiters.add(waiter)
    return {
      // A poll reports a state rather than a change, so an earlier release cannot be missed.
      sinceAsked: true,
      close: () => {
        if (waiters.delete(waiter) && waiters.size === 0) this.#keys.delete(id)
      },
    }
  }

  /** Returns the lease that the latest poll found, until the next poll is due. */
  recentHolding(key: Key): Pick<Holding, 'label'> | undefined {
    const seen = this.#keys.get(keyId(key))?.seen
    return seen && this.#environment.clock.now() < seen.freshUntil ? seen.holding : undefined
  }

  /** Treats a local grant like the result of a poll, so that new waiters line up without an attempt. */
  onGrant(claim: Claim): void {
    const watched = this.#keys.get(keyId(claim.key))
    if (watched) watched.seen = { holding: claim, freshUntil: this.#environment.clock.now() + INTERVAL_MS.min }
  }

  /** Wakes the longest-waiting waiter of a key that may be free. */
  wakeOne(key: Key): void {
    const watched = this.#keys.get(keyId(key))
    const [waiter] = watched?.waiters ?? []
    if (!watched || !waiter) return
    watched.seen = undefined
    watched.hintedAt = this.#environment.clock.now()
    if (++waiter.hints % HINTS_PER_WAITER === 0) {
      watched.waiters.delete(waiter)
      watched.waiters.add(waiter)
    }
    waiter.onHint()
  }

  close(): void {
    this.#keys.clear()
    this.#next?.timer.cancel()
  }

  #schedule(intervalMs: number): void {
    if (this.#isPolling || this.#keys.size === 0) return
    const { clock, random } = this.#environment
    const ms = Math.max(intervalMs, this.#keys.size * INTERVAL_MS.perKey) * (1 - random.next() / 4)
    const at = clock.now() + ms
    if (this.#next && this.#next.at <= at) return
    this.#next?.timer.cancel()
    this.#next = { at, timer: clock.timer(ms, () => void this.#pollAll()) }
  }

  async #pollAll(): Promise<void> {
    this.#next = undefined
    this.#isPolling = true
    const remaining = [...this.#keys.values()]
    let intervalMs = INTERVAL_MS.afterError
    while (remaining.length > 0 && this.#keys.size > 0) {
      const polled = this.#poll(remaining.splice(0, MAX_BATCH))
      const nextMs = await resultWithin(this.#environment.clock, POLL_TIMEOUT_MS, polled)
      // Waiters report the failure when they make their own, less frequent attempts.
      if (nextMs === undefined) break
      intervalMs = Math.min(intervalMs, nextMs)
    }
    this.#isPolling = false
    this.#schedule(intervalMs)
  }

  /** Returns the time until these keys should be read again. */
  async #poll(batch: readonly WatchedKey[]): Promise<number> {
    const sentAt = this.#environment.clock.now()
    const holdings = await this.#dialect.read(batch.map(({ key }) => key))
    const intervals = batch.map((watched, i) => {
      const holding = holdings[i]
      // A local release has overtaken this result.
      if (watched.hintedAt > sentAt) return INTERVAL_MS.min
      if (!holding) {
        this.wakeOne(watched.key)
        return INTERVAL_MS.min
      }
      const ms = Math.min(pollInterval(holding.heldForMs ?? 0), holding.remainingMs ?? INTERVAL_MS.max)
      watched.seen = { holding, freshUntil: sentAt + ms }
      return Math.max(ms, INTERVAL_MS.min)
    })
    return Math.min(...intervals)
  }
}
