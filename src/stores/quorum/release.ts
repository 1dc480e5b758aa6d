import type { ClaimRef, ReleaseOptions, ReleaseOutcome } from '../../store.js'
import { isPresumed, PRESUMED_RELEASED } from '../../util/presumed-release.js'
import { ABSENT, RELEASED } from '../shared/outcomes.js'
import type { QuorumContext } from './context.js'
import { Round } from './fan-out.js'
import type { QuorumLeaseState } from './lease-state.js'
import type { Member, MemberRequest } from './member.js'
import { noMajorityError } from './votes.js'

/**
 * Releases at every member that may have a claim from this owner. It succeeds once a majority no longer has the lease
 * or, with `keepMs`, once a majority has confirmed. It waits slightly longer for the arbiter, which would otherwise
 * refuse the next caller.
 */
export function release(
  context: QuorumContext,
  ref: ClaimRef,
  call: ReleaseOptions,
  now: number,
): Promise<ReleaseOutcome> {
  const state = context.findState(ref)
  if (state) context.retire(state)
  // Allow two member timeouts, as a renewal does. Without local state the TTL is unknown, so use the default.
  const timeoutMs = state ? 2 * context.timeoutMs(state.claim.ttlMs) : context.timeoutMs()
  const arbiter = context.members.arbiterFor(ref.key)
  if (state?.isAcquired && !(state.claimed & arbiter.bit))
    context.contention.recordOvertaking(ref.key, now + context.graceMs(state.claim.ttlMs))
  // Others have probably queued behind this owner. If the process asks again at once, it must not take their votes.
  if (state?.hasQueued) context.contention.recordBusy(ref.key, now + context.timeoutMs(state.claim.ttlMs))
  else if (state?.isAcquired) context.contention.forgetBusy(ref.key)
  return new ReleaseRound(context, state, ref, arbiter, call).run(timeoutMs, now)
}

class ReleaseRound extends Round<ReleaseOutcome, ReleaseOutcome> implements MemberRequest<ReleaseOutcome> {
  readonly call: ReleaseOptions
  readonly #context: QuorumContext
  readonly #state: QuorumLeaseState | undefined
  readonly #ref: ClaimRef
  readonly #arbiter: Member
  /** How many members must have had the lease for the outcome to be `released`. */
  readonly #enough: number
  /** A bit set of the members whose reply `close()` waits for. */
  #tracked = 0
  #released = 0
  #presumed = 0
  #unconfirmed = this.members.length

  constructor(
    context: QuorumContext,
    state: QuorumLeaseState | undefined,
    ref: ClaimRef,
    arbiter: Member,
    call: ReleaseOptions,
  ) {
    super(context.members, state ? context.members.select(state.claimed) : context.members.all)
    this.call = call
    this.#context = context
    this.#state = state
    this.#ref = { key: ref.key, owner: ref.owner }
    this.#arbiter = arbiter
    // One member can still have a lease that the majority has lost. A waiter has a claim at only one member.
    this.#enough = state && !state.isAcquired ? 1 : this.majority
  }

  protected request(member: Member): void {
    if (!member.isUnresponsive) {
      this.#tracked |= member.bit
      this.#context.background.begin()
      this.#state?.beginRelease(member)
    }
    member.send(this)
  }

  execute({ store }: Member): Promise<ReleaseOutcome> {
    return store.release(this.#ref, this.call)
  }

  override onReply(member: Member, outcome: ReleaseOutcome): void {
    const wasReleased = outcome.kind === 'released' && !isPresumed(outcome)
    this.#untrack(member, wasReleased)
    if (wasReleased) this.#released++
    else if (isPresumed(outcome)) this.#presumed++
    this.#unconfirmed--
    super.onReply(member, outcome)
  }

  override onError(member: Member, error: unknown): void {
    this.#untrack(member, false)
    // A repeated release would restart a minimum hold.
    if (!this.call.keepMs) member.releaseLater(this.#ref)
    super.onError(member, error)
  }

  #untrack(member: Member, wasReleased: boolean): void {
    if (!(this.#tracked & member.bit)) return
    if (this.#state) this.#context.endRelease(member, this.#state, wasReleased)
    this.#context.background.end()
  }

  protected isEnough(): boolean {
    // A holder does not wait long for a silent member that could only show that the lease had been lost.
    const isLikely = this.#isCertain() || (this.#state !== undefined && this.#released > 0)
    const keeps = (this.call.keepMs ?? 0) > 0
    return this.#isCleared() && isLikely && (!keeps || this.#released >= this.majority)
  }

  protected decide(): ReleaseOutcome | undefined {
    if (!this.isFinal && (!this.isEnough() || !this.#isCertain() || this.#awaitsArbiter())) return undefined
    if (this.#isCleared()) return this.#outcome()
    const reports = this.reports(({ kind }) => kind)
    throw noMajorityError(reports, this.majority, 'unknown')
  }

  #outcome(): ReleaseOutcome {
    if (this.#released > 0 && this.#mayHaveBeenHeld()) return RELEASED
    const possible = this.#released + this.#presumed + this.#unconfirmed
    return this.#presumed > 0 && possible >= this.#enough ? PRESUMED_RELEASED : ABSENT
  }

  #isCleared(): boolean {
    return this.#context.members.all.length - this.#unconfirmed >= this.majority
  }

  #isCertain(): boolean {
    return this.#released >= this.#enough || !this.#mayHaveBeenHeld()
  }

  #mayHaveBeenHeld(): boolean {
    return this.#released + this.#unconfirmed >= this.#enough
  }

  #awaitsArbiter(): boolean {
    const arbiter = this.#arbiter
    return !this.hasResponded(arbiter) && !arbiter.isUnresponsive && this.members.includes(arbiter)
  }
}
