/** Adds up the calls of `guard.each()` in one run, and decides what the run's entry says about them. */
import type { BatchFailure, BatchReport, ProgressCounts } from '../../core/progress.js'
import type { StoredRun } from '../history/format.js'
import type { StepFailures } from '../history/job-run.js'
import { groupFailures, shortenFailures, withoutDetails } from './failed-steps.js'

const MAX_FAILURES = 1_000

export type BatchFields = Pick<StoredRun, 'committed' | 'failedSteps'>

export class Batches {
  /** Whether an item has committed, or was skipped, under the run's own planned time. */
  hasCommitted = false
  /** What each call has last reported. A run can make any number of calls, also at the same time. */
  readonly #calls = new WeakMap<BatchReport, { readonly counts: ProgressCounts; readonly failures: number }>()
  readonly #sums = { done: 0, skipped: 0, failed: 0, total: 0, unknownTotals: 0 }
  readonly #failures: BatchFailure[] = []
  #groups: StepFailures[] | undefined

  /** Returns the counts of all calls together. */
  add(counts: ProgressCounts, call: BatchReport, plannedAt: unknown): ProgressCounts {
    const earlier = this.#calls.get(call)
    this.#calls.set(call, { counts, failures: call.failures.length })
    if (earlier) this.#count(earlier.counts, -1)
    this.#count(counts, 1)
    const added = call.failures.slice(earlier?.failures).slice(0, MAX_FAILURES - this.#failures.length)
    if (added.length > 0) this.#groups = undefined
    this.#failures.push(...added)
    this.hasCommitted ||= call.time === plannedAt && counts[0] + counts[1] > 0
    const { done, skipped, failed, total, unknownTotals } = this.#sums
    return [done, skipped, failed, unknownTotals > 0 ? null : total]
  }

  #count([done, skipped, failed, total]: ProgressCounts, sign: 1 | -1): void {
    const sums = this.#sums
    sums.done += sign * done
    sums.skipped += sign * skipped
    sums.failed += sign * failed
    if (total === null) sums.unknownTotals += sign
    else sums.total += sign * total
  }

  /** The failures so far, or `undefined` if there are none. */
  groups(): StepFailures[] | undefined {
    if (this.#failures.length > 0) this.#groups ??= groupFailures(this.#failures)
    return this.#groups
  }
}

/**
 * Returns the fields for a run's entry. Until its time succeeds, a run inherits those of the attempt before it, because
 * ten attempts that fail before they reach `each()` would otherwise push them out of the history.
 */
export function batchFields(own: Batches | undefined, inherited: BatchFields, recordErrors = false): BatchFields {
  const groups = own?.groups() ?? inherited.failedSteps
  return {
    ...((own?.hasCommitted || inherited.committed) && { committed: 1 }),
    ...(groups && { failedSteps: recordErrors ? shortenFailures(groups) : withoutDetails(groups) }),
  }
}

/** `attempts` are the earlier ones at the same time or name, newest first. Those of 0.12.0 have inherited nothing. */
export function inheritedFrom(attempts: readonly StoredRun[]): BatchFields {
  const success = attempts.findIndex(({ outcome }) => outcome === 'succeeded')
  const open = success < 0 ? attempts : attempts.slice(0, success)
  const failedSteps = open.find((run) => run.failedSteps)?.failedSteps
  return { failedSteps, ...(open.some((run) => run.committed) && { committed: 1 }) }
}
