/** The administrative operations of a quorum: inspect, list, revoke and probe. */

import { StoreError } from '../../errors.js'
import type { CallOptions, Finding, Holding, Key, RevokeOutcome, StoreTraits } from '../../store.js'
import { errorMessage } from '../../util/error-message.js'
import { Steps } from '../../util/steps.js'
import { type GraceFinding, NO_VOTE, type QuorumProbe } from '../../util/trial.js'
import { newestFirst } from '../shared/data-loss.js'
import type { QuorumContext } from './context.js'
import { fanOut, type Replies, untilMajority } from './fan-out.js'
import { findGrant, mergeHoldings } from './holdings.js'
import { listOnMembers } from './listing.js'
import { type Member, unsupported } from './member.js'
import { noMajorityError } from './votes.js'

export function inspect(context: QuorumContext, key: Key, call: CallOptions): Promise<Holding | null> {
  const inspectMember = (member: Member) => member.request(call, (store) => store.inspect(key, call))
  const decide = (replies: Replies<Holding | null>) => {
    if (!replies.isFinal) return undefined
    requireMajority(replies, (holding) => (holding ? 'held' : 'free'))
    return mergeHoldings(replies.values, context)
  }
  return fanOut(context, context.members.all, context.inspectTimeoutMs, inspectMember, decide, untilMajority)
}

/** Lists, sorted by name, the keys that are not free on a majority of members. */
export async function* list(
  context: QuorumContext,
  namespace: string,
  prefix: string,
  call: CallOptions,
): AsyncGenerator<Holding> {
  // Detect an outage with the normal timeout first, because listing has a much longer one.
  await probeMembers(context)
  const byName = new Map<string, Holding[]>()
  const members = await listOnMembers(
    context,
    call,
    (store, each) => store.list?.(namespace, prefix, each),
    (holding, { index }) => {
      const holdings = byName.get(holding.key) ?? []
      holdings[index] = holding
      byName.set(holding.key, holdings)
    },
  )
  for (const name of await new Steps(call, context.environment.clock).sort([...byName.keys()], (name) => name)) {
    const holding = mergeHoldings(
      members.map(({ index }) => byName.get(name)?.[index] ?? null),
      context,
    )
    if (holding) yield holding
  }
}

/** Revokes a lease. A majority is enough, because the holder cannot renew without at least one of those members. */
export function revoke(
  context: QuorumContext,
  key: Key,
  mode: { readonly force: boolean },
  call: CallOptions,
): Promise<RevokeOutcome> {
  const { all, majority } = context.members
  const count = (trait: StoreTraits['revoke']) => all.filter(({ store }) => store.traits.revoke === trait).length
  if (!mode.force && count('force-only') >= majority) return refuseUnlessFree(context, key, call)
  // The trait decides for a member without the lease, because it can still receive the grant and renew it later.
  const canEnforce = ({ store }: Member) => mode.force || store.traits.revoke === 'refuses-renewal'
  const stopsHolder = (members: readonly Member[]) => all.length - members.length < majority
  const isEnforced = (replies: Replies<RevokeOutcome>) =>
    stopsHolder(all.filter((member) => canEnforce(member) && (replies.valueAt(member)?.kind ?? 'asked') !== 'asked'))
  const isEnough = (replies: Replies<RevokeOutcome>) =>
    untilMajority.isEnough(replies) && (isEnforced(replies) || !stopsHolder(all.filter(canEnforce)))
  const revokeMember = (member: Member) =>
    context.requestTracked(member, call, (store) => store.revoke?.(key, mode, call) ?? unsupported('revoke'))
  const decide = (replies: Replies<RevokeOutcome>) => {
    if (!replies.isFinal) return undefined
    const kinds = replies.values.map(({ kind }) => kind)
    const done = kinds.find((kind) => kind !== 'absent')
    if (kinds.length < replies.majority && done) {
      // The holder's majority may have depended on one of the members that revoked.
      const cause = noMajorityError(
        replies.reports(({ kind }) => kind),
        replies.majority,
      )
      throw new StoreError(
        'only a minority of members confirmed the revocation, so the holder may or may not have lost the lease; ' +
          `inspect the key or retry: ${cause.message}`,
        'unknown',
        { errors: 'errors' in cause ? cause.errors : [] },
      )
    }
    requireMajority(replies, ({ kind }) => kind)
    const alsoFreed = replies.values.flatMap((outcome) => outcome.alsoFreed ?? [])
    const enforced = isEnforced(replies) ? kinds.find((kind) => kind === 'freed' || kind === 'refusing') : undefined
    const kind: RevokeOutcome['kind'] = done ? (enforced ?? 'asked') : 'absent'
    return { kind, ...(alsoFreed.length > 0 && { alsoFreed: [...new Set(alsoFreed)] }) }
  }
  return fanOut(context, all, context.timeoutMs(), revokeMember, decide, { isEnough })
}

/** Each member has its own token for a lease, so this reads those first, and then frees the grant of each. */
export async function revokeGrant(
  context: QuorumContext,
  key: Key,
  fence: bigint,
  call: CallOptions,
): Promise<RevokeOutcome> {
  const { all } = context.members
  const grants = new Map<Member, Holding | null>()
  const read = (member: Member) =>
    member.request(call, async (store) => {
      const holding = await store.inspect(key, call)
      grants.set(member, holding)
      return holding
    })
  const identify = (replies: Replies<Holding | null>) => {
    if (!replies.isFinal) return undefined
    requireMajority(replies, (holding) => (holding ? 'held' : 'free'))
    const shown = mergeHoldings(replies.values, context)
    return !shown || shown.fence === fence ? shown : (findGrant(replies.values, fence, replies.majority) ?? null)
  }
  // The token that is shown depends on who replies, so slow members get their full time unless a majority agrees.
  const lease = await fanOut(context, all, context.inspectTimeoutMs, read, identify, {
    isEnough: ({ values, majority }) =>
      values.filter((grant) => !grant).length >= majority || findGrant(values, fence, majority) !== undefined,
  })
  if (!lease) return { kind: 'absent' }
  // A young grant with a higher token may be the vote of a contender, which is about to count on it.
  const isOwn = (grant: Holding) =>
    grant.label === lease.label && (grant.fence <= fence || (grant.heldForMs ?? 0) > context.timeoutMs())
  const free = (member: Member) =>
    context.requestTracked(member, call, async (store): Promise<RevokeOutcome> => {
      const grant = grants.get(member)
      if (grant === null) return { kind: 'absent' }
      // A member that has not replied may have missed this lease, and can then give its token to the next holder.
      return (grant && isOwn(grant) && (await store.revokeGrant?.(key, grant.fence, call))) || { kind: 'asked' }
    })
  const decide = (replies: Replies<RevokeOutcome>): RevokeOutcome | undefined => {
    if (!replies.isFinal) return undefined
    requireMajority(replies, ({ kind }) => kind)
    const kinds = replies.values.map(({ kind }) => kind).filter((kind) => kind !== 'asked')
    return { kind: kinds.length < replies.majority ? 'asked' : kinds.includes('freed') ? 'freed' : 'absent' }
  }
  return fanOut(context, all, context.timeoutMs(), free, decide, {
    isEnough: ({ values, majority }) => values.filter(({ kind }) => kind !== 'asked').length >= majority,
  })
}

async function refuseUnlessFree(context: QuorumContext, key: Key, call: CallOptions): Promise<RevokeOutcome> {
  if (!(await inspect(context, key, call))) return { kind: 'absent' }
  throw new StoreError('most members support only forced revocation; revoke with force, or stop the holder', 'none')
}

/**
 * Probes all members and returns those whose server is known.
 * @throws StoreError if fewer than a majority respond.
 */
function probeMembers(context: QuorumContext) {
  const { members } = context
  const decide = (replies: Replies<unknown>) => {
    if (!replies.isFinal) return undefined
    requireMajority(replies, () => 'responded')
    return members.all.flatMap((member) => (member.server ? [{ member, server: member.server }] : []))
  }
  return fanOut(context, members.all, context.timeoutMs(), (member) => member.probe(), decide, untilMajority)
}

export async function probe(context: QuorumContext, traits: StoreTraits): Promise<QuorumProbe> {
  const { members } = context
  const known = await probeMembers(context)
  members.assertNoDuplicates()
  const ids = known.map(({ server }) => server.id).sort()
  const incarnations = known.map(({ server }) => server.incarnation).sort()
  const offsets = known.flatMap(({ server }) => (server.aheadMs === null ? [] : [server.aheadMs])).sort((a, b) => a - b)
  const ahead = offsets[Math.floor((offsets.length - 1) / 2)]
  const isDurable =
    known.length === members.all.length && known.every(({ server }) => server.traits.fencing === 'durable')
  return {
    id: `quorum(${ids.join(', ')})`,
    incarnation: incarnations.join(', '),
    ...(ahead !== undefined && { serverTimeMs: context.environment.clock.now() + ahead }),
    // The other members have the records, unless too few of them remain for a majority.
    dataLoss: newestFirst(known.map(({ server }) => server.dataLoss))[members.all.length - members.majority],
    traits: { ...traits, ...(isDurable && context.isFenced && { fencing: 'durable' }) },
    findings: [...collectFindings(members), ...members.mismatch.run(), describeTolerance(members)],
    members: members.all.map(({ location, server }) => ({ location, isUnknown: !server })),
  }
}

/** Collects the members' diagnostics. An unsafe member is only a warning while a safe majority remains. */
function collectFindings({ all, majority }: QuorumContext['members']): Finding[] {
  const unsafe = all.filter(({ server }) => server?.findings.some(({ level }) => level === 'unsafe')).length
  const impaired = all.filter(({ server }) => server?.findings.some(({ isIncident }) => isIncident)).length
  return all.flatMap(({ location, server, exclusionReason, error }) => {
    const withLocation = (message: string) => (message.startsWith(location) ? message : `${location}: ${message}`)
    const reason = error === null ? 'no response' : errorMessage(error)
    const own: readonly GraceFinding[] = server?.findings ?? []
    const found: Finding[] = own.map(({ level, isIncident, message, restartGrace }) => ({
      ...(restartGrace && { restartGrace }),
      ...(isIncident && impaired > all.length - majority && { isIncident }),
      level: level === 'unsafe' && unsafe <= all.length - majority ? 'warning' : level,
      message: withLocation(message),
    }))
    if (!server) found.push({ level: 'warning', message: withLocation(reason) + NO_VOTE })
    if (exclusionReason !== null) found.push({ level: 'warning', message: withLocation(exclusionReason) })
    return found
  })
}

/** Reports how many failures the quorum tolerates, and warns if an even size adds no tolerance. */
function describeTolerance({ all: { length }, majority }: QuorumContext['members']): Finding {
  const tolerance = `${length - majority} of ${length} members may fail`
  if (length % 2 === 1) return { level: 'info', message: `${tolerance}, counting any that already have` }
  const remedy =
    `${length === 2 ? 'use one server or three' : 'add or remove a member'}, ` +
    'by the steps in docs/stores/quorum.md#changing-members'
  return { level: 'warning', message: `${tolerance}, the same as with ${length - 1}; ${remedy}` }
}

function requireMajority<T>(replies: Replies<T>, text: (value: T) => string): void {
  if (replies.values.length < replies.majority) throw noMajorityError(replies.reports(text), replies.majority)
}
