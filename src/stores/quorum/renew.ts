import { StoreError } from '../../errors.js'
import type { CallOptions, HeldRef, LossReason, RenewOutcome } from '../../store.js'
import { CallContext } from '../../util/cancellation.js'
import { type QuorumContext, QuorumLeaseState, toMemberRef } from './context.js'
import { fanOut, type Replies } from './fan-out.js'
import type { Member } from './member.js'
import { noMajorityError } from './votes.js'

/** If members report different reasons for a loss, the first one in this list is used. */
const REASONS: readonly LossReason[] = ['revoked', 'taken', 'session', 'missing']

/**
 * Renews at every member that granted the lease. A member counts only if it still has the original grant; a majority of
 * those proves that no other owner held the key in between. After a success the lease is extended to the remaining
 * members, so that it tolerates more failures.
 */
export async function renew(context: QuorumContext, held: HeldRef, call: CallOptions): Promise<RenewOutcome> {
  const known = context.findState(held)
  const state = known ?? (await recoverState(context, held, call))
  if (state.fence !== held.fence) return TAKEN
  // A member that lost the lease may have received a revocation that is still in flight to the others, so do not
  // reacquire there for one TTL. If renewals succeed for that long, the cause was a clock jump or data loss.
  const repairAfter = context.environment.clock.now() + state.claim.ttlMs
  const outcome = await fanOut(
    context,
    context.members.all.filter((member) => state.fenceAt(member) !== undefined),
    // A majority ends the wait early, so the doubled timeout costs nothing unless members fail.
    2 * context.timeoutMs(held.ttlMs),
    (member) => {
      const memberFence = state.fenceAt(member) ?? held.fence
      const reply = member.request(call, (store) => store.renew(toMemberRef(held, memberFence, held.fence), call))
      return reply.then((result) => {
        // A different token means a new grant, so another owner may have held the key in between (invariant I5).
        const isGone = result.kind === 'lost' || result.fence !== memberFence
        if (isGone) state.recordLoss(member, repairAfter)
        // A member with a skewed clock has no vote, because correcting its clock could expire the lease.
        else if (member.exclusionReason !== null) throw new StoreError(member.exclusionReason, 'unknown')
        return isGone && result.kind === 'renewed' ? TAKEN : result
      })
    },
    (replies) => decide(replies, context.members.all),
  )
  if (outcome.kind === 'renewed') {
    state.expiresAt = context.environment.clock.now() + outcome.ttlMs + held.lockDelayMs
    if (!known) context.register(state)
    if (!state.isReleased) repair(context, state, held)
    return { ...outcome, fence: held.fence }
  }
  return outcome
}

const TAKEN: RenewOutcome = { kind: 'lost', reason: 'taken' }

function decide(replies: Replies<RenewOutcome>, all: readonly Member[]): RenewOutcome | undefined {
  const { majority, members, values } = replies
  const renewed = values.filter((value) => value.kind === 'renewed')
  if (renewed.length >= majority) {
    return { kind: 'renewed', fence: 0n, ttlMs: Math.min(...renewed.map(({ ttlMs }) => ttlMs)) }
  }
  const lost = values.flatMap((value) => (value.kind === 'lost' ? [value.reason] : []))
  // The remaining members cannot form a majority, whatever they reply.
  if (members.length - lost.length < majority) {
    return { kind: 'lost', reason: REASONS.find((reason) => lost.includes(reason)) ?? 'missing' }
  }
  if (!replies.isFinal) return undefined
  const reports = new Map(replies.reports(({ kind }) => kind))
  const known = all.map(
    (member) => [member, reports.has(member) ? reports.get(member) : 'does not have the lease'] as const,
  )
  throw noMajorityError(known, majority, 'unknown')
}

/**
 * Acquires the lease, in the background, at members that were unreachable or held by another owner when it was granted,
 * or that have lost it since. A member that lost it is skipped for one TTL, to avoid undoing a revocation.
 */
function repair(context: QuorumContext, state: QuorumLeaseState, held: HeldRef): void {
  const now = context.environment.clock.now()
  for (const member of context.members.all) {
    if (state.fenceAt(member) !== undefined || state.repairing & member.bit || member.exclusionReason !== null) continue
    // The member may have made a grant whose reply was lost, and that grant may also have been revoked.
    if (state.mayHaveClaimAt(member) && !state.repairAfter?.has(member)) state.recordLoss(member, now + held.ttlMs)
    if (now < (state.repairAfter?.get(member) ?? now)) continue
    state.repairing |= member.bit
    const end = () => {
      state.repairing &= ~member.bit
    }
    context.track(repairMember(context, state, held, member).finally(end))
  }
}

async function repairMember(
  context: QuorumContext,
  state: QuorumLeaseState,
  held: HeldRef,
  member: Member,
): Promise<void> {
  if (!member.server) await context.members.admit(member)
  const { ttlMs, lockDelayMs, fence: fenceFloor, life = state.claim.life } = held
  const claim = { ...state.claim, ttlMs, lockDelayMs, minHoldMs: 0, fenceFloor, queue: false, life }
  if (state.isReleased) return
  state.recordRequest(member)
  const call = new CallContext()
  const outcome = await member.request(call, (store) => store.acquire(claim, call))
  if (outcome.kind !== 'granted') return
  if (state.isReleased) context.releaseAt(member, state)
  else state.recordGrant(member, outcome.fence)
}

/**
 * Rebuilds the state of a lease that another process acquired, by reading each member's fencing token. The renewal that
 * follows verifies the owner token.
 */
async function recoverState(context: QuorumContext, held: HeldRef, call: CallOptions): Promise<QuorumLeaseState> {
  const { key, owner, ttlMs, lockDelayMs, fence } = held
  const state = new QuorumLeaseState({
    key,
    owner,
    ttlMs,
    lockDelayMs,
    minHoldMs: 0,
    fenceFloor: 0n,
    queue: false,
    life: 'outlives-process',
  })
  const inspectMember = (member: Member) => member.request(call, (store) => store.inspect(key, call))
  await fanOut(context, context.members.all, context.timeoutMs(ttlMs), inspectMember, (replies) => {
    if (!replies.isFinal) return undefined
    let known = 0
    for (const member of replies.members) {
      const reply = replies.get(member)
      const holding = reply && 'value' in reply ? reply.value : null
      // A token above the lease's own belongs to a late grant or to another owner.
      if (!holding || holding.fence > fence) continue
      state.recordGrant(member, holding.fence)
      known++
    }
    const failed = replies.members.length - replies.values.length
    if (known < replies.majority && known + failed >= replies.majority)
      throw noMajorityError(
        replies.reports((holding) => (holding ? 'held' : 'free')),
        replies.majority,
        'none',
      )
    return true
  })
  state.fence = fence
  return state
}
