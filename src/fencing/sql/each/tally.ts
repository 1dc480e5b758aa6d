/** Counts the outcomes of the items of `each()`, and reports them as progress. */
import type { BatchReport } from '../../../core/progress.js'
import { type EachResult, type FailedStep, FailedStepsError, MAX_FAILURES } from './types.js'

/** The key under which a job's history finds the {@link BatchReport}. */
const BATCH = Symbol.for('holdfast.batch')

export class Tally {
  readonly counts = { done: 0, skipped: 0, failed: 0 }
  total: number | undefined
  readonly #failures: FailedStep[] = []
  readonly #batch: BatchReport
  readonly #send: (progress: object) => void
  #failedInARow = 0

  /** @param time The planned time of the markers, or `undefined` for a name. */
  constructor(time: number | undefined, total: number | undefined, send: (progress: object) => void) {
    this.total = total
    this.#batch = { time, failures: this.#failures }
    this.#send = send
  }

  get isHopeless(): boolean {
    return this.#failedInARow >= MAX_FAILURES
  }

  add(
    outcome: keyof Tally['counts'],
    item: Omit<FailedStep, 'error'>,
    error: unknown,
    marker: BatchReport['marker'],
  ): void {
    const { step, position } = item
    this.#batch.marker = marker
    this.counts[outcome]++
    // A skipped item also resets the count. In a retry, the items that were done are skipped, so scattered failures
    // would otherwise count as consecutive, and make the call give up.
    this.#failedInARow = outcome === 'failed' ? this.#failedInARow + 1 : 0
    if (outcome === 'failed' && this.#failures.length < MAX_FAILURES)
      this.#failures.push(position === undefined ? { step, error } : { step, position, error })
    this.report()
  }

  noteCommit(): void {
    if (this.#batch.hasCommitted) return
    this.#batch.hasCommitted = true
    this.report()
  }

  report(): void {
    this.#send(Object.defineProperty({ ...this.counts, total: this.total }, BATCH, { value: this.#batch }))
  }

  /** Throws if an item has failed. */
  result(gaveUp: boolean): EachResult {
    const { done, skipped, failed } = this.counts
    if (failed > 0) throw new FailedStepsError(this.#failures, this.counts, gaveUp)
    return { done, skipped }
  }
}
