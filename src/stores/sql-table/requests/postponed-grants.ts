import type { Claim } from '../../../store.js'
import { closedError } from '../../shared/outcomes.js'
import type { Submission } from '../pool/batcher.js'
import type { Connections } from '../pool/connections.js'

/**
 * Runs the long work for which a dialect has postponed grants, such as MySQL's scan after a promotion. Each step
 * borrows a connection only briefly, so that renewals and other work can proceed even on a pool of one.
 */
export class Preparation {
  readonly #location: string
  readonly #connections: Connections
  /** Resolves with the progress so far, or with nothing if the work is finished. */
  #step: Promise<object | undefined> | undefined
  /** The highest floor of the claims that have waited. */
  #fenceFloor = 0n
  #isClosed = false

  constructor(location: string, connections: Connections) {
    this.#location = location
    this.#connections = connections
  }

  /** Resolves when the work is finished. The work continues even if every caller gives up, until a step fails. */
  async finish({ fenceFloor }: Pick<Claim, 'fenceFloor'>, { timeoutMs, assertWanted }: Submission): Promise<void> {
    if (fenceFloor > this.#fenceFloor) this.#fenceFloor = fenceFloor
    while (await this.#currentStep(timeoutMs)) assertWanted?.()
  }

  close(): void {
    this.#isClosed = true
  }

  #currentStep(timeoutMs: number | undefined, progress?: object): Promise<object | undefined> {
    if (this.#step) return this.#step
    if (this.#isClosed) throw closedError(this.#location)
    const { stalledCommits } = this.#connections
    this.#step = this.#connections.run({
      timeoutMs,
      run: (sql) => stalledCommits.guard(sql, async () => sql.prepareGrants?.(this.#fenceFloor, progress)),
      // An overdue step may never end, so later callers then start another.
      onVacated: () => {
        this.#step = undefined
      },
    })
    // The callers that are waiting receive any error.
    this.#step.then((next) => next && void this.#currentStep(timeoutMs, next)).catch(() => {})
    return this.#step
  }
}
