/** An attempt that an orderly shutdown interrupts costs no retry. See `docs/internals/jobs.md`. */

import type { StoredRun } from './history/format.js'
import { wasShutDown } from './history/job-run.js'
import type { HistoryRecord } from './history/record.js'
import type { SlotRecord } from './slot-record.js'

/** Further shutdowns count as failures, so that a job which outlasts every process ends with an alert. */
export const MAX_FREE_SHUTDOWNS = 5

/**
 * The entries that 0.11.0 has stored lack `interrupted`, so their error decides. If their count is at the limit, the
 * shutdown may have cost a retry.
 */
export const wasInterrupted = ({ retry, interrupted, outcome, error, shutdowns = 0 }: StoredRun): boolean =>
  !!retry && (interrupted === 1 || (shutdowns < MAX_FREE_SHUTDOWNS && wasShutDown(outcome, error)))

/** Returns whether a later attempt, or the error of an earlier one, says more than an interrupted attempt does. */
export const isOutweighed = (record: HistoryRecord, plannedAt: number, attempt = 0): boolean =>
  record.runsOf(plannedAt).some((run) => run.attempt > attempt || (run.error !== undefined && !wasInterrupted(run)))

/** Returns how many attempts at a planned time have cost no retry. */
export function shutdownsAt(record: HistoryRecord | undefined, plannedAt: number): number {
  let count = 0
  for (const run of record?.runsOf(plannedAt).reverse() ?? []) {
    // An entry of 0.10.0 has no count.
    count = Math.max(count, run.shutdowns ?? count + Number(wasInterrupted(run)))
  }
  return Math.min(count, MAX_FREE_SHUTDOWNS)
}

/** Returns how many attempts a planned time gets. A job without retries never repeats. */
export const maxAttemptsOf = (retries: number, shutdowns: number): number => (retries > 0 ? retries + shutdowns : 0) + 1

/** Returns whether another attempt would follow this one if a shutdown interrupted it. */
export const survivesShutdown = (attempt: number, retries: number, shutdowns: number): boolean =>
  attempt < maxAttemptsOf(retries, Math.min(shutdowns + 1, MAX_FREE_SHUTDOWNS))

/**
 * Returns whether the slot record forbids a further attempt at the time. A last attempt records the slot before its
 * work, with its fencing token. If the history has that token, no other run has used the slot, and the history decides.
 */
export function isUsedUp(record: HistoryRecord | undefined, slots: SlotRecord, plannedAt: number): boolean {
  const fence = slots.fenceOf(plannedAt)
  if (!record || fence === undefined) return slots.has(plannedAt)
  const runs = record.runsOf(plannedAt)
  const isLeftToHistory = runs[0]?.attempt === record.attemptsAt(plannedAt) && runs.some((run) => run.fence === fence)
  return slots.has(plannedAt) && !isLeftToHistory
}
