/** Notices a step that a run uses twice. Its item would otherwise be skipped, as if it had committed. */
import { quoteInput } from '../../../util/redact.js'
import { MAX_REMEMBERED } from '../once/runs.js'
import { FailedStepsError } from './types.js'

/** A scheduled job does not retry an error that has this property. See `isRefusedResult()`. */
const IS_FINAL = Symbol.for('holdfast.refusedResult')

const repeatError = (step: string, isFromSameCall: boolean): Error =>
  new RangeError(
    `each: this run has already had the step ${quoteInput(step)}, so the item was left out. ` +
      (isFromSameCall
        ? 'Remove the duplicate, or give each item its own step. If you read pages from a database, continue after ' +
          'the last ID, instead of asking again for the rows that are not done'
        : "If the run calls each() twice, give the steps different prefixes, as in step: (user) => 'mail:' + user.id"),
  )

export class RepeatCheck {
  /** The steps that the lease has seen in this run, and those of them that belong to this call. */
  readonly #seen: Set<string>
  readonly #own = new Set<string>()
  #hasRepeatedOwn = false
  #hasRepeatedOther = false

  constructor(seen: Set<string>) {
    this.#seen = seen
  }

  /** Notes the step, or returns the error for its item if the run has had it. */
  add(step: string): Error | undefined {
    if (this.#seen.has(step)) {
      const isOwn = this.#own.has(step)
      if (isOwn) this.#hasRepeatedOwn = true
      else this.#hasRepeatedOther = true
      return repeatError(step, isOwn)
    }
    this.#seen.add(step)
    this.#own.add(step)
    return undefined
  }

  onEnd(step: string): void {
    if (this.#seen.size > MAX_REMEMBERED && this.#own.delete(step)) this.#seen.delete(step)
  }

  /** Call this if the call fails, because the caller may try again under the same lease. */
  forget(): void {
    for (const step of this.#own) this.#seen.delete(step)
  }

  /**
   * Keeps a scheduled job from being retried after a repeated step. A retry that lists only the remaining items would
   * find the step's marker, skip the item that was left out, and succeed. The retry is still allowed if the repeat was
   * within this call, and the call has failed for another reason, such as a source that broke off.
   */
  preventRetry(error: unknown): void {
    if (this.#hasRepeatedOther || (this.#hasRepeatedOwn && error instanceof FailedStepsError))
      Reflect.defineProperty(Object(error), IS_FINAL, { value: true })
  }
}
