/** Renews a quorum's lease and repairs its missing grants. Tested in `test/unit/quorum/renew.test.ts`. */
import type { CallOptions, HeldRef, RenewOutcome } from '../../store.js'
import { CallContext } from '../../util/cancellation.js'
import type { QuorumContext } from './context.js'
import { fanOut } from './fan-out.js'
import { confirmByMajority } from './holder-round.js'
import { QuorumLeaseState, toClaim } from './lease-state.js'
import type { Member } from './member.js'
import { noMajorityError } from './votes.js'

export type Renewed = Extract<RenewOutcome, { kind: 'renewed' }>

/**
 * Renews at every member that granted the lease. A member counts only if it still has the original grant; a majority of
 * those proves that no other owner held the key in between. After a success the lease is extended to the remaining
 * members, so that it tolerates more failures.
 */
export function renew(context: QuorumContext, held: HeldRef, call: CallOptions): Promise<RenewOutcome> {
  const known = context.findState(held)
  if (known) return renewGrants(context, known, held, call)
  return recoverState(context, held, call).then(async (state) => {
    const outcome = await renewGrants(context, state, held, call)
    if (outcome.kind === 'renewed' && !context.findState(held)) context.register(state)
    return outcome
  })
}

function renewGrants(context: QuorumContext, state: QuorumLeaseState, held: HeldRef, call: CallOptions) {
  const sentFences = new Array<bigint>(context.members.all.length)
  return confirmByMajority<Renewed>(context, state, held, call, {
    targets: state.granted,
    awaitsAll: false,
    send(member) {
      const ref = state.refAt(member, held)
      sentFences[member.index] = ref.fence
      return member.store.renew(ref, call)
    },
    // A different token means a new grant, so another owner may have held the key in between (invariant I5).
    isOtherGrant: (member, { fence }) => fence !== sentFences[member.index],
    combine(renewals) {
      if (state.granted !== context.members.allBits && state.isRepairable) repair(context, state, held)
      return combineRenewals(context, state, held, renewals)
    },
  })
}

/** Records a renewal by a majority, and returns the quorum's outcome. */
export function combineRenewals(
  context: QuorumContext,
  state: QuorumLeaseState,
  held: HeldRef,
  renewals: readonly Renewed[],
): Renewed {
  let ttlMs = Number.POSITIVE_INFINITY
  for (const renewal of renewals) ttlMs = Math.min(ttlMs, renewal.ttlMs)
  state.expireAt(context.environment.clock.now() + ttlMs + held.lockDelayMs)
  return { kind: 'renewed', fence: held.fence, ttlMs }
}

/**
 * Acquires the lease, in the background, at members that were unreachable or held by another owner when it was granted,
 * or that have lost it since. A member that lost it is skipped for one TTL, to avoid undoing a revocation.
 */
function repair(context: QuorumContext, state: QuorumLeaseState, held: HeldRef): void {
  const now = context.environment.clock.now()
  for (const member of context.members.all) {
    if (member.exclusionReason !== null || !state.beginRepair(member, now, held.ttlMs)) continue
    const work = repairMember(context, state, held, member).finally(() => state.endRepair(member))
    state.requests.track(work)
    context.background.track(work)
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
  if (!state.isRepairable || state.spent & member.bit) return
  state.recordRequest(member)
  const call = new CallContext()
  const outcome = await member
    .request(call, (store) => store.acquire(claim, call))
    .catch((error) => state.recordFailure(member, error))
  if (outcome?.kind === 'granted') context.acceptGrant(member, state, outcome.fence)
}

/**
 * Rebuilds the state of a lease that another process acquired, by reading each member's fencing token. The request that
 * follows verifies the owner token.
 */
export async function recoverState(
  context: QuorumContext,
  held: HeldRef,
  call: CallOptions,
): Promise<QuorumLeaseState> {
  const { key, ttlMs, fence } = held
  const state = new QuorumLeaseState(toClaim(held), context.members.all.length)
  const inspectMember = (member: Member) => member.request(call, (store) => store.inspect(key, call))
  await fanOut(context, context.members.all, context.timeoutMs(ttlMs), inspectMember, (replies) => {
    if (!replies.isFinal) return undefined
    let known = 0
    for (const member of replies.members) {
      const holding = replies.valueAt(member)
      if (holding !== null) state.recordRequest(member)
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
  state.selectFence(fence)
  state.markAcquired()
  return state
}
