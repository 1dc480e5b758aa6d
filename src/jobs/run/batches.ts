/** Adds up the calls of `guard.each()` in one run, and decides what the run's entry says about them. */
import type { BatchFailure, BatchReport, ProgressCounts } from '../../core/progress.js'
import type { StoredRun } from '../history/format.js'
import type { StepFailures } from '../history/job-run.js'
import { groupFailures, shortenFailures, withoutDetails } from './failed-steps.js'

const MAX_FAILURES = 1_000
/** Beyond this many items, only the listed failures are remembered. */
const MAX_REMEMBERED = 100_000
const OUTCOMES = ['done', 'skipped', 'failed'] as const

type End = (typeof OUTCOMES)[number] | BatchFailure

export type BatchFields = Pick<StoredRun, 'committed' | 'failedSteps'>

export class Batches {
  /** Whether an item has committed, or was skipped, under the run's own planned time. */
  hasCommitted = false
  /** What each call has last reported. A run can make any number of calls, also at the same time. */
  readonly #calls = new WeakMap<BatchReport, ProgressCounts>()
  readonly #sums = { done: 0, skipped: 0, failed: 0, total: 0, unknownTotals: 0 }
  /** How the items have ended, by the table and the name of their markers. */
  readonly #ends = new WeakMap<object, Map<string, End>>()
  readonly #failures = new Set<BatchFailure>()
  #groups: StepFailures[] | undefined

  /** Returns the counts of all calls together. A report counts at most one more item than the last one of its call. */
  add(counts: ProgressCounts, call: BatchReport, plannedAt: unknown): ProgressCounts {
    const earlier = this.#calls.get(call) ?? [0, 0, 0, 0]
    this.#calls.set(call, counts)
    this.#count(earlier, -1)
    this.#count(counts, 1)
    const outcome = OUTCOMES.find((_, index) => Number(counts[index]) > Number(earlier[index]))
    if (outcome) this.#noteEnd(call, outcome === 'failed' ? (call.failures[earlier[2]] ?? outcome) : outcome)
    this.hasCommitted ||= call.time === plannedAt && (call.hasCommitted ?? counts[0] + counts[1] > 0)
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

  /** Work can catch the error of a call, and try its items again. Each item must still count once. */
  #noteEnd({ marker }: BatchReport, end: End): void {
    const ends = marker && this.#ends.getOrInsertComputed(marker.table, () => new Map())
    const earlier = marker && ends?.get(marker.name)
    if (earlier) this.#sums.total--
    if (earlier === 'done' || earlier === 'skipped') return void this.#sums[typeof end === 'string' ? end : 'failed']--
    if (earlier) this.#sums.failed--
    if (typeof earlier === 'object') this.#failures.delete(earlier)
    const isListed = typeof end === 'object' && this.#failures.size < MAX_FAILURES
    if (isListed) this.#failures.add(end)
    if (earlier || isListed) this.#groups = undefined
    if (ends && (earlier || isListed || ends.size < MAX_REMEMBERED)) ends.set(marker.name, end)
  }

  /**
   * The failures so far. The list is empty if the calls have gone through all their items and have committed some,
   * which replaces the list of an earlier attempt. It is `undefined` if that list may still hold.
   */
  groups(): StepFailures[] | undefined {
    if (this.#failures.size > 0) this.#groups ??= groupFailures([...this.#failures])
    const { done, skipped, total, unknownTotals } = this.#sums
    return this.#groups ?? (done > 0 && unknownTotals === 0 && done + skipped === total ? [] : undefined)
  }
}

/**
 * Returns the fields for a run's entry. Until its time succeeds, a run inherits those of the attempt before it, because
 * ten attempts that fail before they reach `each()` would otherwise push them out of the history.
 */
export function batchFields(own: Batches | undefined, inherited: BatchFields, recordErrors = false): BatchFields {
  const groups = own?.groups() ?? inherited.failedSteps
  const hasList = groups && (groups.length > 0 || inherited.failedSteps)
  return {
    ...((own?.hasCommitted || inherited.committed) && { committed: 1 }),
    ...(hasList && { failedSteps: recordErrors ? shortenFailures(groups) : withoutDetails(groups) }),
  }
}

/** `attempts` are the earlier ones at the same time or name, newest first. Those of 0.12.0 have inherited nothing. */
export function inheritedFrom(attempts: readonly StoredRun[]): BatchFields {
  const success = attempts.findIndex(({ outcome }) => outcome === 'succeeded')
  const open = success < 0 ? attempts : attempts.slice(0, success)
  const failedSteps = open.find((run) => run.failedSteps)?.failedSteps
  return { failedSteps, ...(open.some((run) => run.committed) && { committed: 1 }) }
}
