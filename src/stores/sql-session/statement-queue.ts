import type { QueryResult, Statement } from './driver.js'

export interface PendingStatement {
  readonly statement: Statement
  readonly stallMs: number
  readonly resolve: (result: QueryResult) => void
  readonly reject: (error: unknown) => void
}

/** Forms a batch from the requests that are waiting at that moment, and adds its first statement to the queue. */
export type StartBatch = () => void

/** The most statements that may overtake a waiting renewal. */
const MAX_OVERTAKES = 3

/**
 * Decides what a connection sends next. All waiting expressions, which include renewals and releases, travel in one
 * statement. That statement takes turns with the others, and a batch that needs several statements sends them in a row.
 * Single statements take turns with batches, because their number has no limit and some renewals need a batch.
 */
export class StatementQueue {
  readonly #expressions: PendingStatement[] = []
  readonly #expressionBatches: StartBatch[] = []
  /** The statements of batches that have started. */
  readonly #continuations: PendingStatement[] = []
  readonly #batches: StartBatch[] = []
  readonly #singles: PendingStatement[] = []
  #overtakes = 0
  #isTurnOfOthers = false
  #isTurnOfSingles = false

  get isEmpty(): boolean {
    return !this.#hasExpressions && this.#continuations.length === 0 && !this.#hasOthers
  }

  get #hasOthers(): boolean {
    return this.#batches.length > 0 || this.#singles.length > 0
  }

  get #hasExpressions(): boolean {
    return this.#expressions.length > 0 || this.#expressionBatches.length > 0
  }

  add(pending: PendingStatement, isContinuation: boolean): void {
    if (pending.statement.expression) this.#expressions.push(pending)
    else if (isContinuation) this.#continuations.push(pending)
    else this.#singles.push(pending)
  }

  addBatch(start: StartBatch, isExpression: boolean): void {
    if (isExpression) this.#expressionBatches.push(start)
    else this.#batches.push(start)
  }

  /** Lets nothing more overtake the expressions, for example because a statement has waited for a lock in vain. */
  hurry(): void {
    if (this.#hasExpressions) this.#overtakes = MAX_OVERTAKES
  }

  /** Removes one statement, or all expressions in their order of evaluation. Empty if nothing is left to send. */
  take(): PendingStatement[] {
    while (!this.isEmpty) {
      const canOvertake = this.#continuations.length > 0 || (this.#isTurnOfOthers && this.#hasOthers)
      const isTurnOfExpressions = this.#hasExpressions && (!canOvertake || this.#overtakes >= MAX_OVERTAKES)
      const taken = isTurnOfExpressions ? this.#takeExpressions() : this.#takeStatement()
      if (taken.length > 0) return taken
    }
    return []
  }

  #takeExpressions(): PendingStatement[] {
    for (const start of this.#expressionBatches.splice(0)) start()
    this.#overtakes = 0
    this.#isTurnOfOthers = true
    const orderOf = ({ statement }: PendingStatement) => statement.expression?.order ?? 0
    return this.#expressions.splice(0).sort((a, b) => orderOf(a) - orderOf(b))
  }

  #takeStatement(): PendingStatement[] {
    if (this.#continuations.length === 0) {
      const start = this.#isTurnOfSingles && this.#singles.length > 0 ? undefined : this.#batches.shift()
      this.#isTurnOfOthers = false
      if (start) start()
      else this.#continuations.push(...this.#singles.splice(0, 1))
      this.#isTurnOfSingles = start !== undefined && this.#singles.length > 0
    }
    if (this.#hasExpressions) this.#overtakes++
    return this.#continuations.splice(0, 1)
  }

  /** Empties the queue and returns the statements that were never sent. */
  clear(): PendingStatement[] {
    this.#expressionBatches.length = 0
    this.#batches.length = 0
    return [...this.#expressions.splice(0), ...this.#continuations.splice(0), ...this.#singles.splice(0)]
  }
}
