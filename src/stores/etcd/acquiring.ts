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

/** A place in line is kept alive this many times before it would end. */
const ASKS_PER_TTL = 3

/** Retries if the key changed while the request was in flight. */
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

/** Whatever went wrong had no effect by itself; what was done before it has. */
const unsure = (error: unknown) =>
  error instanceof StoreError && error.effect === 'none'
    ? new StoreError(error.message, 'unknown', { cause: error.cause })
    : error

class Attempt {
  /** Of this call: there may be an entry of ours that its caller does not know of. */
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

  /** `null`: ask again. */
  async make(keeper: Carrier | null): Promise<AcquireOutcome | null> {
    const { carriers, fences, clock } = this.#claims
    const carrier = await this.#carrier()
    const { place } = this.#claimed
    // Another question may choose another name meanwhile.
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

  /** The one that it has, or one that nobody uses. */
  async #carrier(): Promise<Carrier> {
    const claimed = this.#claimed
    if (claimed.carrier) return claimed.carrier
    const { ttlMs, lockDelayMs } = this.#claim
    const taken = await this.#claims.carriers.take(secondsFor(ttlMs + lockDelayMs), this.#signal)
    // An earlier question of this owner may have been answered meanwhile.
    if (claimed.carrier) this.#claims.carriers.giveBack(taken)
    else claimed.carrier = taken
    return claimed.carrier
  }

  /** The carrier has ended, with all that it carried; it is gone for good before anything else is tried. */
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
      // It was free, or our place in line has ended: the next one is at the end.
      if (!first || this.#claim.queue) return null
      if (claimed.isSuspect) claimed.hush()
      else this.#claims.forget(this.#claim, claimed)
      return heldBy(first)
    }
    claimed.entry = mine
    if (mine.lease !== carrier.id) {
      // An earlier question of this owner has made it.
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

  /** Another client has an entry of this name. */
  #rename(): void {
    const claimed = this.#claimed
    claimed.name = this.#claims.names.instead(claimed.name)
    // What is still on its way has the old name, and may leave something there.
    if (claimed.asked > 0) claimed.wasUnanswered = true
  }

  /** `null`: the carrier has ended. */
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
