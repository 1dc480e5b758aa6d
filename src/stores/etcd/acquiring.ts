import { StoreError } from '../../errors.js'
import type { AcquireOutcome, Cancellation, Claim } from '../../store.js'
import { cancelledError } from '../../util/cancellation.js'
import { IMMEDIATE_RETRIES, pauseAfterConflict } from '../shared/conflict-retry.js'
import { bid, type Refusal, refusalIn } from './bid.js'
import type { Claimed } from './claimed.js'
import type { Claims } from './claims.js'
import { factsIn, fenceOf } from './entries.js'
import { isLeaseGone } from './errors.js'
import type { LeaseKeys } from './keys.js'
import { type Carrier, secondsFor } from './leases.js'
import { type Entry, type Outcome, outcomeIn } from './requests.js'

/** How many times per TTL a waiter refreshes its queue entry. */
const ASKS_PER_TTL = 3

/** Acquires the key or joins its wait queue. Retries if the key changed while the request was in flight. */
export async function acquire(claims: Claims, claim: Claim, signal: Cancellation): Promise<AcquireOutcome> {
  if (signal.aborted) throw cancelledError(signal)
  const attempt = new Attempt(claims, claim, claims.space.lease(claim.key), claims.begin(claim), signal)
  try {
    return await settle(claims, claim, attempt, signal)
  } catch (error) {
    throw attempt.hasWritten ? unsure(error) : error
  }
}

async function settle(claims: Claims, claim: Claim, attempt: Attempt, signal: Cancellation): Promise<AcquireOutcome> {
  const keptMs = claim.minHoldMs > claim.ttlMs + claim.lockDelayMs ? claim.minHoldMs : 0
  for (let attempts = 1; ; attempts++) {
    const keeper = keptMs > 0 ? await claims.carriers.fresh(secondsFor(keptMs), signal) : null
    const answer = await attempt.make(keeper)
    if (keeper && answer?.kind !== 'granted') claims.carriers.end(keeper.id)
    if (answer) return answer
    if (attempts > IMMEDIATE_RETRIES) {
      await pauseAfterConflict(claims.clock, attempts)
      attempt.throwIfReleased()
    }
    if (signal.aborted) throw cancelledError(signal)
  }
}

/** Changes an error's effect from `none` to `unknown`, because an earlier request of the same call wrote an entry. */
const unsure = (error: unknown) =>
  error instanceof StoreError && error.effect === 'none'
    ? new StoreError(error.message, 'unknown', { cause: error.cause })
    : error

/** The state of one `acquire` call across its retries. */
class Attempt {
  /** Whether this call may have written an entry that the caller does not know about. */
  hasWritten = false
  readonly #claims: Claims
  readonly #claim: Claim
  readonly #keys: LeaseKeys
  readonly #claimed: Claimed
  readonly #signal: Cancellation

  constructor(claims: Claims, claim: Claim, keys: LeaseKeys, claimed: Claimed, signal: Cancellation) {
    this.#claims = claims
    this.#claim = claim
    this.#keys = keys
    this.#claimed = claimed
    this.#signal = signal
  }

  /** Sends the acquire transaction once. Returns `null` if it must be retried. */
  async make(keeper: Carrier | null): Promise<AcquireOutcome | null> {
    const { carriers, fences, clock } = this.#claims
    const carrier = await this.#carrier()
    const { place } = this.#claimed
    // Capture the key now: a concurrent request for the same claim may rename the entry.
    const own = place && this.#claimed.entry ? this.#claimed.entry.key : this.#keys.at(this.#claimed.name.text)
    const fence = fences.plan(this.#keys, this.#claim.fenceFloor)
    const from = {
      claim: this.#claim,
      own,
      place,
      carrier: carrier.id,
      keeper: keeper?.id ?? null,
      fence,
      since: clock.wall(),
    }
    const refreshed = carriers.refresh(carrier, this.#signal)
    refreshed.catch(() => {})
    const outcome = await this.#write(bid(this.#keys, from))
    if (!outcome) this.throwIfReleased()
    this.hasWritten ||= outcome?.succeeded === true
    const { ms, carrier: alive } = outcome ? await refreshed : { ms: 0, carrier }
    if (!outcome || ms <= 0) return this.#startAnew(carrier)
    this.#claimed.carrier = alive
    this.#claimed.revision = outcome.revision
    if (outcome.succeeded) {
      fences.done(this.#keys, fence, outcome.revision)
      if (!place) this.#claimed.entry = { key: own, created: outcome.revision }
      return this.#granted(outcome.revision + fence.by, ms)
    }
    const refusal = refusalIn(outcome, own)
    fences.saw(outcome.revision)
    fences.learn(this.#keys, refusal.ahead)
    return this.#refused(refusal, alive, ms)
  }

  throwIfReleased(): void {
    if (this.#claims.of(this.#claim) !== this.#claimed)
      throw new StoreError('the claim was released before this request completed', 'none')
  }

  /** Returns the claim's etcd lease, taking one from the pool if it has none. */
  async #carrier(): Promise<Carrier> {
    const claimed = this.#claimed
    if (claimed.carrier) return claimed.carrier
    const { ttlMs, lockDelayMs } = this.#claim
    const taken = await this.#claims.carriers.take(secondsFor(ttlMs + lockDelayMs), this.#signal)
    // An earlier request from this owner may have assigned an etcd lease in the meantime.
    if (claimed.carrier) this.#claims.carriers.giveBack(taken)
    else claimed.carrier = taken
    return claimed.carrier
  }

  /** Resets a claim whose etcd lease has expired. Revoking it first ensures that its keys are gone before the retry. */
  async #startAnew(carrier: Carrier): Promise<null> {
    await this.#claims.end(carrier.id, this.#signal)
    this.#claimed.carrier = null
    this.#claimed.place = null
    this.#claimed.entry = null
    return null
  }

  #granted(fence: bigint, ms: number): AcquireOutcome {
    this.#claimed.hush()
    this.#claimed.isHeld = true
    return { kind: 'granted', fence, ttlMs: ms - this.#claim.lockDelayMs }
  }

  #refused({ mine, before, isSure, first, kept }: Refusal, carrier: Carrier, ms: number): AcquireOutcome | null {
    const claimed = this.#claimed
    const facts = mine && factsIn(mine)
    if (!mine || facts?.owner !== this.#claim.owner) {
      claimed.place = null
      claimed.entry = null
      if (mine) this.#rename()
      // Retry if the key is free, or if the queue entry expired and the claim must rejoin at the back.
      if (!first || this.#claim.queue) return null
      if (claimed.isSuspect) claimed.hush()
      else this.#claims.forget(this.#claim, claimed)
      return heldBy(first)
    }
    claimed.entry = mine
    if (mine.lease !== carrier.id) {
      // An earlier request from this owner created the entry with another etcd lease. Adopt that one.
      claimed.left.push(carrier.id)
      claimed.carrier = { ...carrier, id: mine.lease, aliveAt: 0 }
      return null
    }
    this.hasWritten ||= claimed.place === null
    if (facts.state === 'held') return this.#granted(fenceOf(mine, facts), ms)
    if (facts.state !== 'waiting') return heldBy(mine)
    claimed.place = mine
    const inTheWay = before ?? kept
    if (!inTheWay || !isSure) return null
    claimed.listen({ key: inTheWay.key }, true)
    return { ...heldBy(first ?? mine), queued: true, retryAfterMs: ms / ASKS_PER_TTL }
  }

  /** Picks a new entry name after a collision with another client. */
  #rename(): void {
    const claimed = this.#claimed
    claimed.name = this.#claims.names.instead(claimed.name)
    // Requests in flight still use the old name and may leave an entry there.
    if (claimed.asked > 0) claimed.wasUnanswered = true
  }

  /** Sends a transaction. Returns `null` if it refers to an etcd lease that has expired. */
  async #write(asked: Buffer): Promise<Outcome | null> {
    this.#claimed.asked++
    try {
      return outcomeIn(await this.#claims.client.ask('KV/Txn', asked, this.#signal))
    } catch (error) {
      if (isLeaseGone(error)) return null
      if ((error as StoreError).effect !== 'none') this.#claimed.wasUnanswered = true
      throw error
    } finally {
      this.#claimed.asked--
    }
  }
}

function heldBy(entry: Entry): AcquireOutcome & { readonly kind: 'held' } {
  const { label } = factsIn(entry)
  return { kind: 'held', queued: false, ...(label !== undefined && { holder: label }) }
}
