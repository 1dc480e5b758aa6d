import { nextLoopIteration } from '../../runtime/environment.js'
import type { LeaseReport } from './protocol.js'

/** What the worker has reported about the grants that it renews because the application has not read them yet. */
export class UnreadGrants {
  /** By owner token. A lost grant has `null`. */
  readonly #deadlines = new Map<string, number | null>()
  readonly #onRead: (owner: string) => void

  /** `onRead` is called when the grant has become a lease, or never will. */
  constructor(onRead: (owner: string) => void) {
    this.#onRead = onRead
  }

  /** Returns the deadline of a grant after the reports about it. That of a lost grant is in the past. */
  deadlineOf(owner: string, granted: number): number {
    const reported = this.#deadlines.get(owner)
    return reported === null ? Number.NEGATIVE_INFINITY : Math.max(granted, reported ?? granted)
  }

  record(report: LeaseReport): void {
    const { owner } = report
    if (report.type === 'at-risk') return
    // The grant has arrived before this report, so its caller has it by the end of this loop iteration.
    if (!this.#deadlines.has(owner)) void nextLoopIteration().then(() => this.#forget(owner))
    this.#deadlines.set(owner, report.type === 'renewed' ? report.deadline : null)
  }

  #forget(owner: string): void {
    this.#deadlines.delete(owner)
    this.#onRead(owner)
  }
}
