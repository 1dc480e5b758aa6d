import { nextEventLoopTurn } from '../../runtime/environment.js'
import type { LeaseReport } from './protocol.js'

/** What the worker has reported about the grants that it renews because the application has not read them yet. */
export class UnreadGrants {
  /** By owner token. */
  readonly #deadlines = new Map<string, number>()
  readonly #onRead: (owner: string) => void

  /** `onRead` is called when the grant has become a lease, or never will. */
  constructor(onRead: (owner: string) => void) {
    this.#onRead = onRead
  }

  /** Returns the deadline that renewals have confirmed, which is in the past if there were none. */
  deadlineOf(owner: string): number {
    return this.#deadlines.get(owner) ?? Number.NEGATIVE_INFINITY
  }

  record(report: LeaseReport): void {
    const { owner } = report
    if (report.type === 'at-risk') return
    // The grant has arrived before this report, so its caller has it by the end of this turn.
    if (!this.#deadlines.has(owner)) void nextEventLoopTurn().then(() => this.#forget(owner))
    this.#deadlines.set(owner, report.type === 'renewed' ? report.deadline : Number.NEGATIVE_INFINITY)
  }

  #forget(owner: string): void {
    this.#deadlines.delete(owner)
    this.#onRead(owner)
  }
}
