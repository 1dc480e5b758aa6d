import { StoreError } from '../../errors.js'
import type { Claim, ClaimRef, HeldRef } from '../../store.js'
import { type Member, mayHaveTakenEffect } from './member.js'
import { PendingWork } from './pending-work.js'

/**
 * What this process knows about one owner token at each member. Every lease allocates an instance, so per-member data
 * is kept in arrays indexed by `Member.index` instead of maps.
 */
export class QuorumLeaseState implements ClaimRef {
  readonly key: Claim['key']
  readonly owner: string
  /** The latest acquire request. It is reused to extend the lease to members that lack it. */
  claim: Claim
  readonly #fences: (bigint | undefined)[]
  /** For each member, the number of acquire requests that may have taken effect. */
  readonly #possibleClaims: (number | undefined)[]
  /** The requests in flight that may add a grant. */
  readonly requests = new PendingWork()
  /** A bit set of the members that have a grant, a queue entry or an unconfirmed request from this owner. */
  claimed = 0
  /** A bit set of the members that have a grant. */
  granted = 0
  /** A bit set of the members whose grant arrived after a majority last confirmed the lease. */
  unverified = 0
  /** A bit set of the members with a repair request in flight. */
  repairing = 0
  /** Bit sets of the members that were sent at least one acquire request, and more than one. */
  #asked = 0
  #askedAgain = 0
  /** A bit set of the members with the caller's release in flight. */
  releasing = 0
  /** A bit set of the members whose grant arrived while that release was in flight. */
  grantedLate = 0
  /** A bit set of the members that were sent a release, or sent one themselves, which could still remove a grant. */
  spent = 0
  /** For each member that lost the lease, the earliest time at which it may be acquired there again. */
  repairAfter: Map<Member, number> | undefined
  /** The fencing token of the lease, once selected. */
  fence: bigint | null = null
  /** The grant has been returned to the caller. */
  isAcquired = false
  /** A release was sent. The owner token is never reused (invariant I4), and late grants are released. */
  isReleased = false
  /** The lease is being passed to another process, so this one must not repair it. */
  isDetached = false
  /** The member whose wait queue contains this owner. */
  queuedAt: Member | null = null
  /** The local time by which the members' grants have expired. */
  expiresAt = Number.POSITIVE_INFINITY
  /** The number of attempts with this owner token. Older ones must not release grants that the newest may need. */
  attempts = 0

  constructor(claim: Claim, memberCount: number) {
    this.#fences = new Array(memberCount)
    this.#possibleClaims = new Array(memberCount)
    this.key = claim.key
    this.owner = claim.owner
    this.claim = claim
  }

  /** Returns the fencing token of the member's own grant, if it has one. */
  fenceAt(member: Member): bigint | undefined {
    return this.#fences[member.index]
  }

  /** Converts a reference to the lease into one to the member's grant. A renewal with it raises a lagging counter. */
  refAt(member: Member, held: HeldRef): HeldRef {
    const fence = this.fenceAt(member) ?? held.fence
    if (fence === held.fence) return held
    return { ...held, fence, fenceFloor: max(held.fenceFloor, held.fence) }
  }

  recordRequest(member: Member): void {
    this.#askedAgain |= this.#asked & member.bit
    this.#asked |= member.bit
    this.#setClaims(member, (this.#possibleClaims[member.index] ?? 0) + 1)
  }

  /** Records that one request had no effect. Earlier requests whose replies were lost still count. */
  #recordNoEffect(member: Member): void {
    this.#setClaims(member, Math.max(0, (this.#possibleClaims[member.index] ?? 0) - 1))
  }

  /** Records a refusal. The member then needs no release, unless it granted the lease earlier. */
  recordRefusal(member: Member): void {
    if (this.fenceAt(member) === undefined && !this.repairAfter?.has(member)) this.#setClaims(member, 0)
  }

  #setClaims({ index, bit }: Member, count: number): void {
    this.#possibleClaims[index] = count
    this.claimed = count > 0 ? this.claimed | bit : this.claimed & ~bit
  }

  /** Records a failed request. A member that has released the token no longer counts, whatever it has granted. */
  recordFailure(member: Member, error: unknown): void {
    if (error instanceof StoreError && error.effect === 'released') {
      this.spent |= member.bit
      this.granted &= ~member.bit
      this.#fences[member.index] = undefined
    } else if (!mayHaveTakenEffect(error)) this.#recordNoEffect(member)
  }

  recordGrant(member: Member, fence: bigint): void {
    // The refusal of an earlier request may have reset the count.
    if (!(this.claimed & member.bit)) this.recordRequest(member)
    if (this.spent & member.bit) return
    if (this.isAcquired && this.fenceAt(member) !== fence) this.unverified |= member.bit
    this.granted |= member.bit
    this.#fences[member.index] = fence
  }

  /** Whether the reply to a release in flight will show if it removed the member's grant. There must be only one. */
  isReleaseConclusive({ bit }: Member): boolean {
    return (this.releasing & ~this.#askedAgain & bit) !== 0
  }

  recordLoss(member: Member, repairAfter: number): void {
    this.granted &= ~member.bit
    this.#fences[member.index] = undefined
    this.repairAfter ??= new Map()
    this.repairAfter.set(member, repairAfter)
  }
}

export const max = (a: bigint, b: bigint): bigint => (a > b ? a : b)

/** Reconstructs the acquire request of a lease that another process acquired. */
export function toClaim({ key, owner, ttlMs, lockDelayMs, life = 'outlives-process' }: HeldRef): Claim {
  return { key, owner, ttlMs, lockDelayMs, minHoldMs: 0, fenceFloor: 0n, queue: false, life }
}
