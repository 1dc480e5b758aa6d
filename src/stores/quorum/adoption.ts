/** Passes a lease to another process. See `docs/internals/stores/quorum.md`. */
import { createHash } from 'node:crypto'
import { StoreError } from '../../errors.js'
import type { Adoption, CallOptions, HeldRef, RenewOutcome } from '../../store.js'
import type { QuorumContext } from './context.js'
import { fanOut, type Replies, untilMajority } from './fan-out.js'
import { confirmByMajority, TAKEN } from './holder-round.js'
import { toClaim } from './lease-state.js'
import { type Member, unsupported } from './member.js'
import { combineRenewals, type Renewed, recoverState } from './renew.js'
import { noMajorityError } from './votes.js'

/** One member's part of a detached lease. The quorum's state is a JSON array of these. */
type Grant = readonly [id: string, fence: string, state: string]

/** Identifies a member's part of one lease, regardless of the order and addresses of the members. */
const grantId = ({ server }: Member, { fence }: HeldRef): string =>
  createHash('sha256').update(`${fence} ${server?.id}`).digest('base64url').slice(0, 8)

/**
 * Waits for late grants and repairs, and forgets the lease. A grant that arrives even later is left to expire: the
 * adopter may already depend on it.
 */
export async function detach(context: QuorumContext, held: HeldRef, call: CallOptions): Promise<string> {
  const state = context.findState(held) ?? (await recoverState(context, held, call))
  const timeoutMs = context.timeoutMs(held.ttlMs)
  state.markDetached()
  await state.requests.drain(context.environment.clock, timeoutMs)
  const detachMember = async (member: Member): Promise<Grant> => {
    if (state.fenceAt(member) === undefined) throw new StoreError('does not have the lease', 'none')
    const ref = state.refAt(member, held)
    return [grantId(member, held), String(ref.fence), (await member.store.detach?.(ref, call)) ?? '']
  }
  const decide = (replies: Replies<Grant>) => {
    if (!replies.isFinal) return undefined
    const reports = replies.reports(() => 'detached')
    if (replies.values.length < replies.majority) throw noMajorityError(reports, replies.majority)
    context.forget(state)
    return JSON.stringify(replies.values)
  }
  return fanOut(context, context.members.all, 2 * timeoutMs, detachMember, decide, untilMajority)
}

/**
 * Replaces the owner token at every member. A member does that once for each grant, so at most one new owner gets a
 * majority. A refused adoption releases the members that it did get; an indeterminate one keeps them for a retry.
 */
export async function adopt(context: QuorumContext, adoption: Adoption, call: CallOptions): Promise<RenewOutcome> {
  const grants = parseGrants(adoption.state)
  const { newOwner, label, ttlMs, lockDelayMs } = adoption
  const state = context.begin({ ...toClaim(adoption), owner: newOwner, ...(label !== undefined && { label }) })
  state.selectFence(adoption.fence)
  if (!state.isAcquired) state.expireAt(context.environment.clock.now() + ttlMs + lockDelayMs)

  const adoptMember = async (member: Member): Promise<RenewOutcome> => {
    if (!member.server) await context.members.admit(member)
    if (state.isReleased) return TAKEN
    const id = grantId(member, adoption)
    // A member that granted late, or has a new ID after a restart, is not listed. It must have the lease's token.
    const [, text, memberState = ''] = grants.find((grant) => grant[0] === id) ?? []
    const fence = BigInt(text ?? adoption.fence)
    const outcome = await (member.store.adopt?.({ ...adoption, fence, state: memberState }, call) ??
      unsupported('adopt'))
    if (outcome.kind === 'lost') return outcome
    if (outcome.fence !== fence) return TAKEN
    context.acceptGrant(member, state, fence)
    return outcome
  }
  const outcome = await confirmByMajority<Renewed>(context, state, adoption, call, {
    targets: context.members.allBits,
    awaitsAll: true,
    send(member) {
      state.recordRequest(member)
      const reply = adoptMember(member)
      state.requests.track(reply)
      return reply
    },
    combine: (renewals) => combineRenewals(context, state, adoption, renewals),
  })
  if (outcome.kind === 'renewed') state.markAcquired()
  if (state.isAcquired) return outcome
  // With an unchanged owner token, the grants belong to the detached lease, which may be revoked but still in use.
  if (newOwner === adoption.owner) context.forget(state)
  else context.releaseEverywhere(state)
  context.background.track(state.requests.whenIdle())
  return outcome
}

function parseGrants(state: string): readonly Grant[] {
  try {
    const grants: unknown = JSON.parse(state || '[]')
    if (Array.isArray(grants) && grants.every(isGrant)) return grants
  } catch {
    // The error below also covers invalid JSON.
  }
  throw new StoreError('the lease was not detached from a quorum; adopt it with the store that granted it', 'none')
}

const isGrant = (value: unknown): value is Grant =>
  Array.isArray(value) && value.every((field) => typeof field === 'string') && /^\d+$/.test(value[1] ?? '')
