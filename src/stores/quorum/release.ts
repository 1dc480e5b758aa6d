import type { ClaimRef, ReleaseOptions, ReleaseOutcome } from '../../store.js'
import { ABSENT, RELEASED } from '../shared/outcomes.js'
import type { QuorumContext } from './context.js'
import { fanOut, type Replies } from './fan-out.js'
import type { Member } from './member.js'
import { noMajorityError } from './votes.js'

/**
 * Releases at every member that may have a claim from this owner. It succeeds once a majority no longer has the lease
 * or, with `keepMs`, once a majority has confirmed. It waits slightly longer for the arbiter, which would otherwise
 * refuse the next caller.
 */
export function release(context: QuorumContext, ref: ClaimRef, call: ReleaseOptions): Promise<ReleaseOutcome> {
  const { all, majority } = context.members
  const state = context.findState(ref)
  if (state) context.retire(state)
  const targets = state ? all.filter((member) => state.mayHaveClaimAt(member)) : all
  const keeps = (call.keepMs ?? 0) > 0
  const { key, owner } = ref
  const releaseMember = (member: Member) =>
    context.requestTracked(member, call, (store) => store.release({ key, owner }, call))
  const arbiter = context.members.arbiterFor(key)
  // Allow two member timeouts, as a renewal does. Without local state the TTL is unknown, so use the default.
  const timeoutMs = state ? 2 * context.timeoutMs(state.claim.ttlMs) : context.timeoutMs()
  // Without local state this may be a repeated release, and a single member may merely have missed the first one.
  const enough = state ? 1 : majority
  const count = ({ values }: Replies<ReleaseOutcome>) => {
    let released = 0
    for (const { kind } of values) if (kind === 'released') released++
    const cleared = all.length - targets.length + values.length
    return { released, cleared, mayHave: released + targets.length - values.length }
  }
  const isEnough = (replies: Replies<ReleaseOutcome>) => {
    const { released, cleared, mayHave } = count(replies)
    const isCertain = released >= enough || mayHave < enough
    return cleared >= majority && isCertain && (!keeps || released >= majority)
  }
  const decide = (replies: Replies<ReleaseOutcome>) => {
    const isAwaited = targets.includes(arbiter) && !arbiter.isUnresponsive && !replies.get(arbiter)
    if (!replies.isFinal && (isAwaited || !isEnough(replies))) return undefined
    const { released, cleared, mayHave } = count(replies)
    if (cleared >= majority) return released > 0 && mayHave >= enough ? RELEASED : ABSENT
    const reports = replies.reports(({ kind }) => kind)
    throw noMajorityError(reports, majority, 'unknown')
  }
  return fanOut(context, targets, timeoutMs, releaseMember, decide, { isEnough })
}
