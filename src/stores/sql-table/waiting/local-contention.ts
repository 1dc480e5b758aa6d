import { type Clock, sleep } from '../../../runtime/environment.js'
import type { Claim, Key } from '../../../store.js'
import { resultWithin } from '../../../util/within.js'
import { keyId } from '../../shared/key-id.js'
import { heldBy, type TableGrant } from '../dialect.js'
import type { Connections } from '../pool/connections.js'
import type { Poller } from './poller.js'
import { Streaks } from './streaks.js'

/** How long waiters rely on another waiter's attempt before one of them makes its own. */
const SHARE = { minMs: 100, inLatencies: 8 }
/** A pause must fit within the call timeout, which for a quorum member is a twentieth of the TTL. */
const MAX_PAUSE_TTL_SHARE = 0.04

/** Lets the waiters of one store share attempts, so that the server sees one contender per key. */
export class LocalContention {
  readonly #clock: Clock
  readonly #connections: Connections
  readonly #poller: Poller
  readonly #streaks: Streaks
  /** For each key, the attempt in flight and what its result means for other waiters. */
  readonly #attempts = new Map<string, { readonly owner: string; readonly refusal: Promise<TableGrant | undefined> }>()
  readonly #seen = new WeakSet<Claim>()

  constructor(connections: Connections, poller: Poller) {
    this.#clock = connections.clock
    this.#connections = connections
    this.#poller = poller
    this.#streaks = new Streaks(this.#clock)
  }

  /** Calls `send`, unless the caller is willing to wait and the key is known to be held. */
  async attempt(claim: Claim, send: () => Promise<TableGrant>): Promise<TableGrant> {
    // A repeated claim may itself be the holder, which only the server knows.
    if (!claim.queue || this.#seen.has(claim)) return send()
    this.#seen.add(claim)
    const id = keyId(claim.key)
    const holding = this.#poller.recentHolding(claim.key)
    if (holding) return heldBy(holding.label)
    const other = this.#attempts.get(id)
    if (other && other.owner !== claim.owner) return (await other.refusal) ?? this.#successor(id, claim, send)
    return this.#lead(id, claim, send)
  }

  /** Counts a release. Returns `false` if the key must now stay free for other processes. */
  continuesStreak(key: Key): boolean {
    this.#streaks.onRelease(keyId(key))
    return this.#streaks.pauseMs(keyId(key)) === 0
  }

  /** Like `attempt`, for a claim that ends the lease which is known to hold the key. */
  takeOver(claim: Claim, send: () => Promise<TableGrant>): Promise<TableGrant> {
    this.#seen.add(claim)
    return this.#lead(keyId(claim.key), claim, send)
  }

  /** Hands a key that this store has freed to one of its waiters. */
  onFreed(key: Key): void {
    this.#streaks.onRelease(keyId(key))
    this.#poller.onFreed(key)
  }

  /** After a shared attempt has failed or stalled, the waiters share one more before each makes its own. */
  async #successor(id: string, claim: Claim, send: () => Promise<TableGrant>): Promise<TableGrant> {
    const other = this.#attempts.get(id)
    return (other && (await other.refusal)) ?? this.#lead(id, claim, send)
  }

  #lead(id: string, claim: Claim, send: () => Promise<TableGrant>): Promise<TableGrant> {
    const pauseMs = Math.min(this.#streaks.pauseMs(id), claim.ttlMs * MAX_PAUSE_TTL_SHARE)
    const attempt = this.#sendAfter(id, pauseMs, send)
    const shareMs = Math.max(SHARE.minMs, SHARE.inLatencies * this.#connections.latencyMs)
    const refusal = resultWithin(this.#clock, pauseMs + shareMs, attempt).then((result) => {
      if (this.#attempts.get(id)?.refusal === refusal) this.#attempts.delete(id)
      // The wait after a promotion depends on each caller's TTL.
      if (!result || result.kind === 'not-ready') return undefined
      return heldBy(result.kind === 'granted' ? claim.label : result.holder)
    }) as Promise<TableGrant | undefined>
    this.#attempts.set(id, { owner: claim.owner, refusal })
    return attempt
  }

  async #sendAfter(id: string, pauseMs: number, send: () => Promise<TableGrant>): Promise<TableGrant> {
    if (pauseMs > 0) await sleep(this.#clock, pauseMs, { keepAlive: true })
    const sentAt = this.#clock.now()
    const result = await send()
    if (result.kind === 'granted') this.#streaks.onGrant(id, sentAt)
    return result
  }
}
