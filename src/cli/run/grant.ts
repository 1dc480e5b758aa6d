/** A lease for a command, and the run of a job that it may stand for. */

import { coreOf, type Lease, type ReleaseResult, releaseUnused } from '../../core/lease.js'
import { LeaseLostError } from '../../errors.js'
import type { Rewriting, SlotRun } from '../../jobs/run/finish.js'
import type { CommandResult } from '../process/child.js'

export interface Grant {
  readonly lease: Lease
  /** With a slot. Every path must end it, which the functions below do. */
  readonly run?: SlotRun
}

const failure = (summary: string, isShutdown: boolean) => ({ error: new Error(summary), summary, isShutdown })

/** Releases a lease under which no command has started. `why` is stored in the history. */
export async function releaseUnstarted({ lease, run }: Grant, why: string, isShutdown = false): Promise<ReleaseResult> {
  await run?.end(failure(`not started: ${why}`, isShutdown))
  return releaseUnused(coreOf(lease))
}

export interface Ending {
  readonly outcome: ReleaseResult
  /** Set if the command succeeded, but the store did not record its slot. */
  readonly slotError?: unknown
}

/**
 * Records how the command ended, and releases the lease. `ended` is `null` if holdfast terminated the command.
 * `unfinished` turns a success into a failure that is not retried, since the command has done its own part.
 * `isShutdown` says that the command ended because holdfast was asked to stop.
 */
export async function releaseEnded(
  { lease, run }: Grant,
  ended: CommandResult | null,
  unfinished?: string,
  rewriting?: Rewriting,
  isShutdown = false,
): Promise<Ending> {
  if (!run) return { outcome: await lease.release() }
  const own = ended ? summarize(ended) : 'terminated: the lease was not renewed in time'
  const summary = own ?? unfinished ?? null
  const failed =
    summary === null ? undefined : { ...failure(summary, isShutdown && own !== null), isFinal: own === null }
  const wasHeld = lease.held
  const slotError = await run.end(failed, rewriting).catch((error: unknown) => error)
  const { reason } = lease.signal
  const outcome = await lease.release()
  // Waiting for the history must not turn a finished run into a loss.
  const endedLater = wasHeld && reason instanceof LeaseLostError && ['expired', 'max-hold'].includes(reason.reason)
  const isSettled = summary !== null || run.isComplete
  // Nor must the further tries to record its slot.
  const endedWhileRewriting = slotError !== undefined && reason instanceof LeaseLostError
  return { outcome: (endedLater && isSettled) || endedWhileRewriting ? 'released' : outcome, slotError }
}

function summarize(ended: CommandResult): string | null {
  if (ended.kind === 'ended' && ended.signal) return `killed by ${ended.signal}`
  return ended.exitCode === 0 ? null : `exit status ${ended.exitCode}`
}
