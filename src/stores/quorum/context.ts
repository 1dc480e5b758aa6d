import { type Environment, sleep } from '../../runtime/environment.js'
import type { CallOptions, Claim, ClaimRef, HeldRef, Store } from '../../store.js'
import { LazyAbortController } from '../../util/cancellation.js'
import { keyId } from '../shared/key-id.js'
import type { Member } from './member.js'
import type { Members } from './members.js'

/** The member timeout is the TTL divided by this, so that three rounds fit within the core's call timeout. */
const TIMEOUTS_PER_TTL = 20
const TIMEOUT_MS = { min: 5, max: 1_500, withoutTtl: 1_000 }
/** Expired lease states are swept only once there are this many. */
const MIN_SWEEP_SIZE = 1_024

/** The state shared by all operations of one quorum store: members, timeouts, leases and background work. */
export class QuorumContext {
  readonly members: Members
  readonly environment: Environment
  readonly isFenced: boolean
  readonly #memberTimeoutMs: number | undefined
  readonly #states = new Map<string, QuorumLeaseState>()
  /** The number of local waiters for each key. */
  readonly #waiters = new Map<string, number>()
  readonly #background = new Set<Promise<unknown>>()
  #sweepAt = MIN_SWEEP_SIZE
  #latestTtlMs = Number.POSITIVE_INFINITY

  constructor(members: Members, environment: Environment, isFenced: boolean, memberTimeoutMs: number | undefined) {
    this.members = members
    this.environment = environment
    this.isFenced = isFenced
    this.#memberTimeoutMs = memberTimeoutMs
  }

  /** Returns how long to wait for one member's response. */
  timeoutMs(ttlMs?: number): number {
    if (this.#memberTimeoutMs !== undefined) return this.#memberTimeoutMs
    if (ttlMs === undefined) return TIMEOUT_MS.withoutTtl
    return Math.min(Math.max(ttlMs / TIMEOUTS_PER_TTL, TIMEOUT_MS.min), TIMEOUT_MS.max)
  }

  /** An inspection gets at most three member timeouts, so that it can report each member before the call times out. */
  get inspectTimeoutMs(): number {
    return Math.min(3 * this.timeoutMs(this.#latestTtlMs), this.timeoutMs())
  }

  findState(ref: ClaimRef): QuorumLeaseState | undefined {
    return this.#states.get(stateId(ref))
  }

  /** Returns the state for an acquire request, creating it if the owner token is new. */
  begin(claim: Claim): QuorumLeaseState {
    this.#latestTtlMs = claim.ttlMs
    const existing = this.findState(claim)
    if (existing) {
      existing.claim = claim
      return existing
    }
    const state = new QuorumLeaseState(claim)
    this.register(state)
    return state
  }

  register(state: QuorumLeaseState): void {
    this.#sweep()
    this.#states.set(stateId(state), state)
  }

  /** Retires an owner token. Any grant that arrives for it later is released. */
  retire(state: QuorumLeaseState): void {
    state.isReleased = true
    if (this.findState(state) === state) this.#states.delete(stateId(state))
  }

  /** Retires an owner token and releases it, in the background, at every member that may have a claim. */
  releaseEverywhere(state: QuorumLeaseState): void {
    this.retire(state)
    for (const member of this.members.all) if (state.mayHaveClaimAt(member)) this.releaseAt(member, state)
  }

  releaseAt(member: Member, ref: ClaimRef): void {
    this.track(member.releaseQuietly(ref))
  }

  /** Sends a release or revocation. Closing the store waits for the reply, unless the member is unresponsive. */
  requestTracked<T>(member: Member, call: CallOptions, operation: (store: Store) => Promise<T>): Promise<T> {
    const reply = member.request(call, operation)
    if (!member.isUnresponsive) this.track(reply)
    return reply
  }

  /** Registers background work for `drain` to wait for. Errors are ignored. */
  track(work: Promise<unknown>): void {
    const untrack = () => void this.#background.delete(work)
    this.#background.add(work)
    work.then(untrack, untrack)
  }

  /** Waits up to one member timeout for background work, including any that starts in the meantime. */
  async drain(): Promise<void> {
    const { clock } = this.environment
    const deadline = clock.now() + this.timeoutMs()
    while (this.#background.size > 0 && clock.now() < deadline) {
      const signal = new LazyAbortController()
      void Promise.allSettled(this.#background).then(() => signal.abort())
      await sleep(clock, deadline - clock.now(), { signal, keepAlive: true })
    }
  }

  /** Registers a local waiter for the key. Returns a function that removes it. */
  addWaiter({ key }: ClaimRef): () => void {
    const id = keyId(key)
    this.#waiters.set(id, (this.#waiters.get(id) ?? 0) + 1)
    let isRegistered = true
    return () => {
      if (!isRegistered) return
      isRegistered = false
      const remaining = (this.#waiters.get(id) ?? 1) - 1
      if (remaining > 0) this.#waiters.set(id, remaining)
      else this.#waiters.delete(id)
    }
  }

  hasWaiters({ key }: ClaimRef): boolean {
    return this.#waiters.size > 0 && this.#waiters.has(keyId(key))
  }

  /** Drops the state of leases that expired without a release, which would otherwise leak. */
  #sweep(): void {
    if (this.#states.size < this.#sweepAt) return
    const now = this.environment.clock.now()
    for (const [id, state] of this.#states) if (now >= state.expiresAt) this.#states.delete(id)
    this.#sweepAt = Math.max(MIN_SWEEP_SIZE, this.#states.size * 2)
  }
}

/**
 * What this process knows about one owner token at each member. Every lease allocates an instance, so per-member data
 * is kept in arrays indexed by `Member.index` instead of maps.
 */
export class QuorumLeaseState implements ClaimRef {
  readonly key: Claim['key']
  readonly owner: string
  /** The latest acquire request. It is reused to extend the lease to members that lack it. */
  claim: Claim
  readonly #fences: (bigint | undefined)[] = []
  /** For each member, the number of acquire requests that may have taken effect. */
  readonly #possibleClaims: number[] = []
  /** A bit set of the members with a repair request in flight. */
  repairing = 0
  /** For each member that lost the lease, the earliest time at which it may be acquired there again. */
  repairAfter: Map<Member, number> | undefined
  /** The fencing token of the lease, once selected. */
  fence: bigint | null = null
  /** The grant has been returned to the caller. */
  isAcquired = false
  /** A release was sent. The owner token is never reused (invariant I4), and late grants are released. */
  isReleased = false
  /** The member whose wait queue contains this owner. */
  queuedAt: Member | null = null
  /** The local time by which the members' grants have expired. */
  expiresAt = Number.POSITIVE_INFINITY
  /** The newest attempt with this owner token. Older attempts must not release grants that it may need. */
  latestAttempt: unknown

  constructor(claim: Claim) {
    this.key = claim.key
    this.owner = claim.owner
    this.claim = claim
  }

  /** Returns whether the member has a grant, a queue entry or an unconfirmed request from this owner. */
  mayHaveClaimAt(member: Member): boolean {
    return (this.#possibleClaims[member.index] ?? 0) > 0
  }

  get mayHaveClaims(): boolean {
    return this.#possibleClaims.some((count) => count > 0)
  }

  /** Returns the fencing token of the member's own grant, if it has one. */
  fenceAt(member: Member): bigint | undefined {
    return this.#fences[member.index]
  }

  recordRequest(member: Member): void {
    this.#possibleClaims[member.index] = (this.#possibleClaims[member.index] ?? 0) + 1
  }

  /** Records that one request had no effect. Earlier requests whose replies were lost still count. */
  recordNoEffect(member: Member): void {
    this.#possibleClaims[member.index] = Math.max(0, (this.#possibleClaims[member.index] ?? 0) - 1)
  }

  /** Records a refusal. The member then needs no release, unless it granted the lease earlier. */
  recordRefusal(member: Member): void {
    if (this.fenceAt(member) === undefined && !this.repairAfter?.has(member)) this.#possibleClaims[member.index] = 0
  }

  recordGrant(member: Member, fence: bigint): void {
    this.#fences[member.index] = fence
  }

  recordLoss(member: Member, repairAfter: number): void {
    this.#fences[member.index] = undefined
    this.repairAfter ??= new Map()
    this.repairAfter.set(member, repairAfter)
  }
}

/** Converts a reference to the quorum's lease into a reference to one member's grant, which has its own token. */
export function toMemberRef(held: HeldRef, fence: bigint, fenceFloor: bigint): HeldRef {
  return { ...held, fence, fenceFloor: held.fenceFloor > fenceFloor ? held.fenceFloor : fenceFloor }
}

const stateId = (ref: ClaimRef): string => `${ref.owner} ${keyId(ref.key)}`
