/** Counts the members' votes and decides what they mean, without I/O. Tested in `test/unit/quorum/votes.test.ts`. */

import { StoreError, StoreUnsafeError } from '../../errors.js'
import type { AcquireOutcome } from '../../store.js'
import { isDamagedRecord, markDamaged } from '../../util/damaged-record.js'
import { errorMessage, stripLocation } from '../../util/error-message.js'
import { isPermanent, markPermanent } from '../../util/permanent-error.js'
import { shortFormOf, shortMessage, withShortForm } from '../../util/short-form.js'
import { graceAdvice, type NotReady } from '../shared/grace-advice.js'
import { type Member, type MemberReport, mayHaveTakenEffect } from './member.js'
import type { Members } from './members.js'

/** A member's reply to an acquire request, or the error that the request failed with. */
export type Vote = AcquireOutcome | { readonly kind: 'failed'; readonly error: unknown }
type VoteEntry = readonly [Member, Vote | null]

/** The votes of one attempt. `null` stands for a pending request. */
export class Votes {
  readonly #votes: (Vote | null | undefined)[]
  /** The number of members contacted. */
  requested = 0
  granted = 0
  pending = 0

  constructor(memberCount: number) {
    this.#votes = new Array(memberCount)
  }

  /** Returns `undefined` if the member has not been contacted. */
  get(member: Member): Vote | null | undefined {
    return this.#votes[member.index]
  }

  set(member: Member, vote: Vote | null): void {
    const previous = this.#votes[member.index]
    if (previous === undefined) this.requested++
    else if (previous === null) this.pending--
    else if (previous.kind === 'granted') this.granted--
    if (vote === null) this.pending++
    else if (vote.kind === 'granted') this.granted++
    this.#votes[member.index] = vote
  }

  count(kind: 'held' | 'failed'): number {
    let count = 0
    for (const vote of this.#votes) if (vote?.kind === kind) count++
    return count
  }

  /** Counts the pending votes of healthy members. */
  countExpected(all: readonly Member[]): number {
    return all.filter((member) => member.isHealthy && this.get(member) === null).length
  }

  /** Returns the members contacted, each with its vote. */
  entries(all: readonly Member[]): VoteEntry[] {
    return all.flatMap((member): VoteEntry[] => {
      const vote = this.get(member)
      return vote === undefined ? [] : [[member, vote]]
    })
  }
}

/** Converts a grant from an excluded member into a failure, so that it does not count towards the majority. */
export const discountGrant = (vote: Vote, reason: string): Vote =>
  vote.kind === 'granted' ? { kind: 'failed', error: new StoreError(reason, 'unknown') } : vote

export interface AttemptState {
  readonly members: Pick<Members, 'all' | 'majority'>
  readonly votes: Votes
  /** The member that holds the wait queue. */
  readonly arbiter: Member
  /** The members from which the arbiter was selected. If that is all of them, other contenders select the same one. */
  readonly arbiters: readonly Member[]
  /** The attempt must not overtake a waiter, so it needs the arbiter's vote even if it has a majority. */
  readonly defers: boolean
  /** The member timeout has passed, so pending votes are no longer awaited. */
  readonly isTimedOut: boolean
  /** Rivals may have given way to this attempt by now, and their last requests can still take votes. */
  readonly isLateInSplit: boolean
  /** The status of the lease for which the arbiter refused, if it is being checked. */
  readonly arbiterLease: 'checking' | 'live' | 'stale' | undefined
}

type Action =
  | 'wait'
  /** Wait for pending votes, but only for a grace period, because the attempt can end without them. */
  | 'wait-briefly'
  | 'request-remaining'
  /** A majority has granted, but the arbiter's vote is pending. */
  | 'wait-for-arbiter'
  | 'commit'
  /** A majority has voted, partly for this attempt and partly for other owners. */
  | 'resolve-split'
  /** A majority has granted but the arbiter refused, so the arbiter's lease may be stale. */
  | 'inspect-arbiter'
  | 'lose'

/** Selects an attempt's next action. The attempt ends as soon as no pending vote could change the result. */
export function nextAction(attempt: AttemptState): Action {
  const { members, votes, arbiter, defers, isTimedOut, arbiterLease } = attempt
  const arbiterVote = votes.get(arbiter)
  const isArbiterPending = arbiterVote === null && !arbiter.isUnresponsive
  const isRefused = arbiterVote?.kind === 'held' && arbiterLease !== 'stale'

  if (votes.requested < members.all.length) {
    if (isRefused) return arbiterLease === 'checking' ? 'wait' : 'lose'
    return isArbiterPending ? 'wait-briefly' : 'request-remaining'
  }
  if (votes.granted < members.majority) return isTimedOut ? 'lose' : withoutMajority(attempt, isRefused)
  if (!defers) return 'commit'
  if (!isRefused) return isArbiterPending ? 'wait-for-arbiter' : 'commit'
  if (isTimedOut || arbiterLease === 'live') return 'lose'
  return arbiterLease ? 'wait' : 'inspect-arbiter'
}

function withoutMajority(attempt: AttemptState, isRefused: boolean): Action {
  const { members, votes, arbiters, defers, isLateInSplit } = attempt
  const { all, majority } = members
  const { granted, pending } = votes
  const held = votes.count('held')
  if (granted + held < majority) {
    if (granted + held + pending >= majority) return 'wait'
    // The remaining replies decide between an outage and members that are not ready yet.
    const replies = votes.requested - pending - votes.count('failed')
    return pending === 0 || replies >= majority ? 'lose' : 'wait'
  }
  // A waiter tries again, so it can always give way. Any other attempt must be sure that the arbiter's choice will not.
  const isArbiterShared = arbiters.length === all.length && held >= majority
  if (isRefused && (defers || (isArbiterShared && !isLateInSplit && isRefusedByDeputies(attempt))))
    return granted + votes.countExpected(all) >= majority ? 'wait-briefly' : 'lose'
  if (granted > 0) return 'resolve-split'
  // The contenders that have votes will resolve any split, and a pending vote could make this attempt one of them.
  return votes.countExpected(arbiters) > 0 ? 'wait-briefly' : 'lose'
}

/**
 * The deputies are the members after the arbiter, as many as may fail. The votes of a minority can belong to callers
 * that never use them, so a live contender has the vote of the arbiter or of a deputy, and that one stays.
 */
function isRefusedByDeputies({ members, votes, arbiter, arbiters }: AttemptState): boolean {
  const next = arbiters.indexOf(arbiter) + 1
  const deputies = [...arbiters, ...arbiters].slice(next, next + members.all.length - members.majority)
  return deputies.every((member) => votes.get(member)?.kind === 'held')
}

/**
 * Returns the outcome of an attempt that lost: `held` if a majority voted and another owner's grants prevented a win,
 * or `not-ready` if members that cannot grant yet, together with those that were not awaited, would have completed one.
 * @throws StoreError or StoreUnsafeError in every other case, listing each member's response.
 */
export function explainDefeat(
  votes: readonly VoteEntry[],
  majority: number,
  arbiter: Member,
  wasReleased: boolean,
): AcquireOutcome {
  const all = votes.map(([, vote]) => vote)
  const select = <K extends Vote['kind']>(kind: K) =>
    all.filter((vote): vote is Extract<Vote, { readonly kind: K }> => vote?.kind === kind)
  const [granted, held, notReady] = [select('granted'), select('held'), select('not-ready')]
  const arbiterVote = votes.find(([member]) => member === arbiter)?.[1]
  const ready = granted.length + held.length
  const isRefused = arbiterVote?.kind === 'held'
  // A waiter asks only the arbiter, and checks the other members separately.
  const hasAnswer = ready >= majority || votes.length === 1
  if (held.length > 0 && hasAnswer) {
    const { holder, retryAfterMs } = isRefused ? arbiterVote : (held[0] as (typeof held)[0])
    return {
      kind: 'held',
      queued: false,
      ...(holder !== undefined && { holder }),
      ...(retryAfterMs !== undefined && { retryAfterMs }),
    }
  }
  // These members may be healthy: the attempt stopped waiting once a majority was impossible.
  const notAwaited = votes.filter(([member, vote]) => vote === null && !member.isUnresponsive).length
  if (notReady.length > 0 && ready + notReady.length + notAwaited >= majority) {
    // Retry when just enough members expect to be ready.
    const delays = notReady.map(({ retryAfterMs }) => retryAfterMs).sort((a, b) => a - b)
    const missing = Math.min(Math.max(majority - ready, 1), delays.length)
    const unavailable = votes.filter(([member, vote]) => (vote ? !isReady(vote) : member.isUnresponsive))
    const details = formatReports(unavailable.map(reportVote))
    const hasAdvice = notReady.some(({ cause }: NotReady) => cause)
    const advice = hasAdvice ? `. ${graceAdvice(undefined, "each member's URL")}` : ''
    const cause = `too few members are ready (${majority} of ${votes.length} are needed): ${details}`
    // Waiting out a precaution helps only if a majority is ready afterwards.
    const precautions = notReady.filter((vote) => vote.waitOut).length
    return {
      kind: 'not-ready',
      ...(precautions > 0 && ready + precautions + notAwaited >= majority && { waitOut: true }),
      ...(notReady.some((vote) => vote.restartGrace) && { restartGrace: true }),
      ...(hasAdvice && { cause }),
      why: cause + advice,
      retryAfterMs: delays[missing - 1] ?? 0,
    }
  }
  // An attempt can lose despite a majority of grants, for example if the fencing token write-back times out.
  const summary = granted.length >= majority ? 'no majority in time' : undefined
  // An attempt releases nothing if another with the same owner token has won or may still win.
  const effect = wasReleased ? 'released' : granted.length > 0 || all.includes(null) ? 'unknown' : undefined
  throw noMajorityError(votes.map(reportVote), majority, effect, summary)
}

const isReady = ({ kind }: Vote): boolean => kind === 'granted' || kind === 'held'

function reportVote([member, vote]: VoteEntry): MemberReport {
  if (vote === null)
    return [
      member,
      member.isUnresponsive ? member.explain('no response') : member.explain('response still pending').message,
    ]
  switch (vote.kind) {
    case 'failed':
      return [member, vote.error]
    case 'granted':
      return [member, 'granted, then released']
    case 'held':
      return [member, vote.holder === undefined ? 'held' : `held by ${vote.holder}`]
    default:
      return [member, `not ready: ${(vote as NotReady).cause ?? vote.why}`]
  }
}

const formatResult = ({ location }: Member, result: unknown): string => stripLocation(errorMessage(result), location)

/** Lists the members' results, grouping members whose result is the same. */
function formatReports(reports: readonly MemberReport[]): string {
  const groups = new Map<string, string[]>()
  for (const [member, result] of reports) {
    const text = formatResult(member, result)
    groups.set(text, [...(groups.get(text) ?? []), member.location])
  }
  return [...groups].map(([text, locations]) => `${locations.join(' and ')}: ${text}`).join('; ')
}

/**
 * Creates the error for an operation that did not reach a majority, listing each member's result. It is a
 * `StoreUnsafeError` if the unsafe members alone make a majority impossible.
 */
export function noMajorityError(
  reports: readonly MemberReport[],
  majority: number,
  effect?: StoreError['effect'],
  summary = 'no majority',
): StoreError | StoreUnsafeError {
  const errors = reports.map(
    ([member, result]) =>
      new Error(
        `${member.location}: ${formatResult(member, result)}`,
        result instanceof Error ? { cause: result } : {},
      ),
  )
  const heading = `${summary} (${majority} of ${reports.length} are needed)`
  const message = `${heading}: ${formatReports(reports)}`
  const cause = reports.map(([, result]) => shortFormOf(result)?.cause).find(Boolean)
  const shortReports = (): MemberReport[] => reports.map(([member, result]) => [member, shortMessage(result)])
  const short = cause === undefined ? undefined : { message: `${heading}: ${formatReports(shortReports())}`, cause }
  const unsafe = reports.map(([, result]) => result).filter((result) => result instanceof StoreUnsafeError)
  // A release may go to fewer members than a majority.
  const spare = Math.max(reports.length - majority, 0)
  if (unsafe.filter(isPermanent).length > spare)
    return markPermanent(withShortForm(new StoreUnsafeError(message), short))
  if (unsafe.length > spare) return withShortForm(new StoreUnsafeError(message), short)
  if (reports.filter(([, result]) => isDamagedRecord(result)).length > spare)
    return markDamaged(new StoreError(message, effect ?? 'unknown', { errors }))
  const isIndeterminate = reports.some(([, result]) => result instanceof Error && mayHaveTakenEffect(result))
  return withShortForm(new StoreError(message, effect ?? (isIndeterminate ? 'unknown' : 'none'), { errors }), short)
}
