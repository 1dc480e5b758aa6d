import type { Submission } from './batcher.js'
import type { Connections } from './connections.js'
import type { TableClaim } from './dialect.js'

/**
 * Runs the long work for which a dialect has postponed grants, such as MySQL's scan after a promotion. Each step is a
 * task of its own, so that renewals and other work can have the connection between two steps.
 */
export class Preparation {
  readonly #connections: Connections
  /** Resolves with whether the work is finished. */
  #step: Promise<boolean> | undefined
  /** The highest floor of the claims that have waited. */
  #fenceFloor = 0n

  constructor(connections: Connections) {
    this.#connections = connections
  }

  /** Resolves when the work is finished. The work continues even if every caller gives up, until a step fails. */
  async finish({ fenceFloor }: TableClaim, { timeoutMs, assertWanted }: Submission): Promise<void> {
    if (fenceFloor > this.#fenceFloor) this.#fenceFloor = fenceFloor
    while (!(await this.#currentStep(timeoutMs))) assertWanted?.()
  }

  #currentStep(timeoutMs: number | undefined): Promise<boolean> {
    if (this.#step) return this.#step
    const { stalledCommits } = this.#connections
    const step = this.#connections.run({
      timeoutMs,
      run: (sql) => stalledCommits.guard(sql, async () => (await sql.prepareGrants?.(this.#fenceFloor)) ?? true),
      // An overdue step may never end, so later callers start another.
      onVacated: () => {
        this.#step = undefined
      },
    })
    this.#step = step
    step.then((isFinished) => isFinished || void this.#currentStep(timeoutMs)).catch(() => {})
    return step
  }
}
