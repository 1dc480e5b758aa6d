/**
 * What `core/check/` and the built-in stores tell each other. These fields are not part of the store interface, and
 * other stores ignore them. They are plain data, so they pass through wrappers and to the heartbeat thread.
 */
import type { CallOptions, Claim, Finding, Probe } from '../store.js'

export interface TrialClaim extends Claim {
  /**
   * The key of a `trial` is new and random, and no work runs under it.
   *
   * A `grace-trial` also asks for a grant during a restart grace period, which would otherwise hide a missing
   * privilege. That is safe only because nobody can have held its key before the restart.
   */
  readonly purpose?: 'trial' | 'grace-trial'
}

/**
 * Begins the owner token of a `grace-trial`, and of no other lease. A store must keep nothing of
 * such a trial from which it would later conclude that the grace period has ended. Unlike a field, the token is part of
 * every request, including those that a quorum adds.
 */
export const GRACE_TRIAL_OWNER = 'trial.'

export const isTrial = (claim: Partial<TrialClaim>): boolean => claim.purpose === 'trial' || skipsGrace(claim)

export const skipsGrace = (claim: Partial<TrialClaim>): boolean => claim.purpose === 'grace-trial'

export interface QuorumProbe extends Probe {
  /** `isUnknown` is set for a member that has never responded. */
  readonly members?: readonly { readonly location: string; readonly isUnknown: boolean }[]
}

export interface MemberCall extends CallOptions {
  /** Makes a quorum pass a probe, acquisition, renewal or release to this member alone. */
  readonly memberIndex?: number | undefined
}

/** Ends a finding about a member that cannot grant leases. */
export const NO_VOTE = '; this member has no vote'

/** `restartGrace` marks the warning that a restart grace period is running. */
export type GraceFinding = Finding & { readonly restartGrace?: true }

/** Marks the refusal of a server that will soon be ready, for example because it is loading its data. */
export const markStarting = <E>(error: E): E => Object.assign(error as E & object, { isStarting: true })

/** Finds the mark on an error, its causes or the errors of its servers. The depth is limited in case of a cycle. */
export function isStarting(error: unknown, depth = 8): boolean {
  const { isStarting: mark, cause, errors } = Object(error)
  return mark === true || (depth > 0 && [cause, errors].flat().some((each) => each && isStarting(each, depth - 1)))
}
