import { closedError } from '../shared/outcomes.js'
import type { Submission } from './batcher.js'
import type { Query } from './client.js'
import type { Connections } from './connections.js'
import type { TableBackend, TableClaim } from './dialect.js'

/** Runs the long work for which a dialect has postponed grants, such as MySQL's scan after a promotion. */
export class Preparation {
  readonly #backend: TableBackend
  readonly #connections: Connections
  /** Resolves with whether the work is finished. */
  #step: Promise<boolean> | undefined
  /** The highest floor of the claims that have waited. */
  #fenceFloor = 0n
  #isClosed = false

  constructor(backend: TableBackend, connections: Connections) {
    this.#backend = backend
    this.#connections = connections
  }

  /** Resolves when the work is finished. The work continues even if every caller gives up, until a step fails. */
  async finish({ fenceFloor }: TableClaim, { timeoutMs, assertWanted }: Submission): Promise<void> {
    if (fenceFloor > this.#fenceFloor) this.#fenceFloor = fenceFloor
    while (!(await this.#currentStep(timeoutMs))) assertWanted?.()
  }

  close(): void {
    this.#isClosed = true
  }

  #currentStep(timeoutMs: number | undefined): Promise<boolean> {
    if (this.#step) return this.#step
    const forget = () => {
      if (this.#step === step) this.#step = undefined
    }
    // An overdue statement may never be answered, so later callers then start another step.
    const sql = this.#backend.dialect(this.#interleaved(timeoutMs, forget))
    const step: Promise<boolean> = this.#connections.stalledCommits
      .guard(sql, async () => (await sql.prepareGrants?.(() => this.#fenceFloor)) ?? true)
      .finally(forget)
    this.#step = step
    step.then((isFinished) => isFinished || void this.#currentStep(timeoutMs)).catch(() => {})
    return step
  }

  /** Borrows a connection for each statement, so that renewals and other work can proceed even on a pool of one. */
  #interleaved(timeoutMs: number | undefined, onOverdue: () => void): Query<unknown> {
    return async (text, values) => {
      if (this.#isClosed) throw closedError(this.#backend.location)
      let isAnswered = false
      return this.#connections.run({
        timeoutMs,
        run: (_sql, query) =>
          query(text, values).finally(() => {
            isAnswered = true
          }),
        onVacated: () => isAnswered || onOverdue(),
      })
    }
  }
}
