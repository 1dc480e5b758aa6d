/**
 * Decides whether the result of an attempt is a lease, and what becomes of its owner token. The token is kept for the
 * next attempt, or retired for good. A retired token is released if the store may have a record of it.
 *
 * Tested in `test/unit/core/acquisition.test.ts`.
 */
import { StoreUnsafeError } from '../errors.js'
import type { AcquisitionView } from './acquisition-view.js'
import type { AttemptResult, Failure, Grant, Owner } from './attempt.js'
import { lateResponseError } from './messages.js'

/** `hadQueueEntry` says whether the token was in the store's wait queue before this attempt. */
export function judge(
  call: AcquisitionView,
  owner: Owner,
  result: AttemptResult,
  hadQueueEntry: boolean,
): Grant | Failure {
  if (result.kind === 'unavailable') {
    // A failed call yields no lease, but the store may have executed it (invariant I8).
    if (result.needsRelease) retireAndRelease(call, owner)
    // A quorum that reports an unsafe condition has sent releases for this token, which could free a later grant.
    else if (result.error instanceof StoreUnsafeError) retire(call, owner, hadQueueEntry)
    return result
  }

  const { outcome, sentAt } = result
  if (outcome.kind === 'granted') {
    // A grant counts only if it arrives before its deadline, which is measured from the request (invariant I1).
    const { ttlMs, fence } = outcome
    const deadline = call.registry.deadlineOf(owner, sentAt, ttlMs, call.options)
    const receivedAt = call.now()
    if (receivedAt < deadline)
      return { sentAt, receivedAt, ttlMs, fence, waitedMs: sentAt - call.startedAt, attempts: call.attempts }
    retireAndRelease(call, owner)
    return { kind: 'unavailable', error: lateResponseError() }
  }

  // The token is used again only if it is certainly still queued. Otherwise the store may have sent a release for it,
  // as a quorum does to the members that granted it. That release could free a later grant (invariant I4).
  const keepsQueueEntry = outcome.kind === 'held' ? outcome.queued : hadQueueEntry && !owner.needsRelease
  if (!keepsQueueEntry) retire(call, owner, false)
  return outcome
}

/** Ends the use of the token. A grant that still arrives for it is then released (invariant I11). */
export function retire(call: AcquisitionView, owner: Owner, hasQueueEntry: boolean): void {
  if (hasQueueEntry || owner.needsRelease) retireAndRelease(call, owner)
  else owner.retired = true
}

/** The release runs in the background. */
export function retireAndRelease({ registry, options }: AcquisitionView, owner: Owner): void {
  registry.retire(owner, options.callTimeoutMs)
}
