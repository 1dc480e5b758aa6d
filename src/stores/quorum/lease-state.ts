import { StoreError } from '../../errors.js'
import type { Claim, ClaimRef, HeldRef } from '../../store.js'
import { type Member, mayHaveTakenEffect } from './member.js'
import { PendingWork } from './pending-work.js'

/**
 * What this process knows about one owner token at each member. Every lease allocates an instance, so per-member data
 * is kept in arrays indexed by `Member.index` instead of maps, and sets of members are sums of `Member.bit`.
 */
export class QuorumLeaseState implements ClaimRef {
  readonly key: Claim['key']
  readonly owner: string
  /** The requests in flight that may add a grant. */
  readonly requests = new PendingWork()
  #claim: Claim
  #attempts = 0
  #queuedAt: Member | null = null
  #hasQueued = false
  /** The member with the queue has sent a hint since the last attempt began. */
  #isNotified = false
  #fence: bigint | null = null
  /** The local time by which the members' grants have expired. */
  #expiresAt = Number.POSITIVE_INFINITY

  // Each of these is set once, independently of the others: a token can be released before or after it is acquired.
  #isAcquired = false
  #isReleased = false
  #isDetached = false

  readonly #fences: (bigint | undefined)[]
  /** For each member, the number of acquire requests that may have taken effect. */
  readonly #possibleClaims: (number | undefined)[]
  /** For each member that lost the lease, the earliest time at which it may be acquired there again. */
  #repairAfter: Map<Member, number> | undefined

  #claimed = 0
  #granted = 0
  /** The members whose grant arrived after a majority last confirmed the lease. */
  #unverified = 0
  /** The members with a repair request in flight. */
  #repairing = 0
  /** The members that were sent at least one acquire request, and more than one. */
  #asked = 0
  #askedAgain = 0
  /** The members with the caller's release in flight. */
  #releasing = 0
  /** The members whose grant arrived while that release was in flight. */
  #grantedLate = 0
  #spent = 0

  constructor(claim: Claim, memberCount: number) {
    this.#fences = new Array(memberCount)
    this.#possibleClaims = new Array(memberCount)
    this.key = claim.key
    this.owner = claim.owner
    this.#claim = claim
  }

  /** The latest acquire request. It is reused to extend the lease to members that lack it. */
  get claim(): Claim {
    return this.#claim
  }

  /** The member whose wait queue contains this owner. */
  get queuedAt(): Member | null {
    return this.#queuedAt
  }

  /** This owner is in a wait queue, or has been. */
  get hasQueued(): boolean {
    return this.#hasQueued
  }

  /** The fencing token of the lease, once selected. */
  get fence(): bigint | null {
    return this.#fence
  }

  /** The grant has been returned to the caller. */
  get isAcquired(): boolean {
    return this.#isAcquired
  }

  /** A release was sent. The owner token is never reused (invariant I4), and late grants are released. */
  get isReleased(): boolean {
    return this.#isReleased
  }

  /** Whether this process may extend the lease to more members. It must not once it passes the lease to another. */
  get isRepairable(): boolean {
    return !this.#isReleased && !this.#isDetached
  }

  /** The members that have a grant, a queue entry or an unconfirmed request from this owner. */
  get claimed(): number {
    return this.#claimed
  }

  /** The members that have a grant. */
  get granted(): number {
    return this.#granted
  }

  /** The members that already had their grant when a majority last confirmed the lease. */
  get verified(): number {
    return this.#granted & ~this.#unverified
  }

  /** The members that were sent a release, or sent one themselves, which could still remove a grant. */
  get spent(): number {
    return this.#spent
  }

  hasExpired(now: number): boolean {
    return now >= this.#expiresAt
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

  // Acquiring

  replaceClaim(claim: Claim): void {
    this.#claim = claim
  }

  /** Returns the number of a new attempt with this owner token. */
  beginAttempt(): number {
    return ++this.#attempts
  }

  /** Whether an attempt that lost may release the grants. It must not if another has won or may still win. */
  mayRelease(attempt: number): boolean {
    return attempt === this.#attempts && !this.#isAcquired
  }

  markQueued(member: Member): void {
    this.#queuedAt = member
    this.#hasQueued = true
  }

  markNotified(): void {
    this.#isNotified = true
  }

  /** Returns whether this owner is queued and has been notified. Each notification counts for one attempt. */
  takeNotification(): boolean {
    const isNotified = this.#isNotified
    this.#isNotified = false
    return isNotified && this.#queuedAt !== null
  }

  leaveQueue(): void {
    this.#queuedAt = null
  }

  /** Returns the lease's fencing token, which is `candidate` unless one was selected before. */
  selectFence(candidate: bigint): bigint {
    this.#fence ??= candidate
    return this.#fence
  }

  markAcquired(): void {
    this.#isAcquired = true
  }

  expireAt(time: number): void {
    this.#expiresAt = time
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
    if (this.fenceAt(member) === undefined && !this.#repairAfter?.has(member)) this.#setClaims(member, 0)
  }

  #setClaims({ index, bit }: Member, count: number): void {
    this.#possibleClaims[index] = count
    this.#claimed = count > 0 ? this.#claimed | bit : this.#claimed & ~bit
  }

  /** Records a failed request. A member that has released the token no longer counts, whatever it has granted. */
  recordFailure(member: Member, error: unknown): void {
    if (error instanceof StoreError && error.effect === 'released') {
      this.#spent |= member.bit
      this.#granted &= ~member.bit
      this.#fences[member.index] = undefined
    } else if (!mayHaveTakenEffect(error)) this.#recordNoEffect(member)
  }

  recordGrant(member: Member, fence: bigint): void {
    // The refusal of an earlier request may have reset the count.
    if (!(this.#claimed & member.bit)) this.recordRequest(member)
    if (this.#spent & member.bit) return
    if (this.#isAcquired && this.fenceAt(member) !== fence) this.#unverified |= member.bit
    this.#granted |= member.bit
    this.#fences[member.index] = fence
  }

  // Holding

  /** Records that a majority has confirmed an operation that was sent to `members`. */
  markVerified(members: number): void {
    this.#unverified &= ~members
  }

  recordLoss(member: Member, repairAfter: number): void {
    this.#granted &= ~member.bit
    this.#fences[member.index] = undefined
    this.#repairAfter ??= new Map()
    this.#repairAfter.set(member, repairAfter)
  }

  /** Returns whether to acquire the lease at the member now. If so, the caller must call `endRepair` afterwards. */
  beginRepair(member: Member, now: number, ttlMs: number): boolean {
    if (this.fenceAt(member) !== undefined || this.#repairing & member.bit) return false
    // The member may have made a grant whose reply was lost, and that grant may also have been revoked.
    if (this.#claimed & member.bit && !this.#repairAfter?.has(member)) this.recordLoss(member, now + ttlMs)
    if (now < (this.#repairAfter?.get(member) ?? now)) return false
    this.#repairing |= member.bit
    return true
  }

  endRepair({ bit }: Member): void {
    this.#repairing &= ~bit
  }

  markDetached(): void {
    this.#isDetached = true
  }

  // Releasing

  markReleased(): void {
    this.#isReleased = true
  }

  markSpent(members: number): void {
    this.#spent |= members
  }

  beginRelease({ bit }: Member): void {
    this.#releasing |= bit
  }

  /**
   * Records a grant that arrived after the release was sent, if the reply to that release will show whether it removed
   * the grant. That requires the member to have had only one request. Returns `false` if it needs another release now.
   */
  deferLateGrant({ bit }: Member): boolean {
    if (!(this.#releasing & ~this.#askedAgain & bit)) return false
    this.#grantedLate |= bit
    return true
  }

  /** Returns whether a grant arrived while the member's release was in flight. */
  endRelease({ bit }: Member): boolean {
    this.#releasing &= ~bit
    return (this.#grantedLate & bit) !== 0
  }
}

export const max = (a: bigint, b: bigint): bigint => (a > b ? a : b)

/** Reconstructs the acquire request of a lease that another process acquired. */
export function toClaim({ key, owner, ttlMs, lockDelayMs, life = 'outlives-process' }: HeldRef): Claim {
  return { key, owner, ttlMs, lockDelayMs, minHoldMs: 0, fenceFloor: 0n, queue: false, life }
}
