import type { QueryResult, Statement } from './driver.js'
import type { Scheduling } from './operations.js'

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
/** An urgent batch is placed as if it had already waited for this many statements. Renewals are expressions. */
const HEAD_START = { expression: 6, other: 3 }

interface QueuedBatch {
  /** The number of statements that had been sent when it began to wait, less any head start. */
  readonly since: number
  readonly start: StartBatch
  readonly precedesExpression: boolean
}

/**
 * Decides what a connection sends next. Each statement costs all other callers a round trip, so whatever has waited
 * longest goes first. All waiting expressions, which include renewals and releases, travel in one statement, and a
 * batch that needs several statements sends them in a row. Single statements share one turn, because their number has
 * no limit.
 */
export class StatementQueue {
  readonly #expressions: PendingStatement[] = []
  readonly #expressionBatches: StartBatch[] = []
  /** The statements of batches that have started. */
  readonly #continuations: PendingStatement[] = []
  readonly #turns: QueuedBatch[] = []
  readonly #singles: PendingStatement[] = []
  #sent = 0
  #expressionsSince = Number.POSITIVE_INFINITY
  #overtakes = 0
  /** Keeps steady renewals from using their head start twice in a row. */
  #isTurnOfOthers = false

  get isEmpty(): boolean {
    return !this.#hasExpressions && this.#continuations.length === 0 && this.#turns.length === 0
  }

  get #hasExpressions(): boolean {
    return this.#expressions.length > 0 || this.#expressionBatches.length > 0
  }

  add(pending: PendingStatement, isContinuation: boolean): void {
    if (pending.statement.expression) {
      this.#expressions.push(pending)
      this.#expressionsSince = Math.min(this.#expressionsSince, this.#sent)
    } else if (isContinuation) this.#continuations.push(pending)
    else if (this.#singles.push(pending) === 1) this.addBatch(this.#startSingle)
  }

  addBatch(start: StartBatch, { isExpression, isUrgent, precedesExpression = false }: Scheduling = {}): void {
    const since = this.#sent - (isUrgent ? HEAD_START[isExpression ? 'expression' : 'other'] : 0)
    if (isExpression) {
      this.#expressionBatches.push(start)
      this.#expressionsSince = Math.min(this.#expressionsSince, since)
    } else {
      const place = this.#turns.findLastIndex((turn) => turn.since <= since) + 1
      this.#turns.splice(place, 0, { since, start, precedesExpression })
    }
  }

  readonly #startSingle = (): void => {
    this.#continuations.push(...this.#singles.splice(0, 1))
    if (this.#singles.length > 0) this.addBatch(this.#startSingle)
  }

  /** Lets nothing more overtake the expressions, for example because a statement has waited for a lock in vain. */
  hurry(): void {
    if (this.#hasExpressions) this.#overtakes = MAX_OVERTAKES
  }

  /** Removes one statement, or all expressions in their order of evaluation. Empty if nothing is left to send. */
  take(): PendingStatement[] {
    while (!this.isEmpty) {
      const [next] = this.#turns
      const isNextDue = next && (this.#isTurnOfOthers || next.since < this.#expressionsSince)
      const canOvertake = this.#continuations.length > 0 || isNextDue
      const isTurnOfExpressions = this.#hasExpressions && (!canOvertake || this.#overtakes >= MAX_OVERTAKES)
      this.#sent++
      const taken = isTurnOfExpressions ? this.#takeExpressions() : this.#takeStatement()
      if (taken.length > 0) return taken
    }
    return []
  }

  #takeExpressions(): PendingStatement[] {
    for (const start of this.#expressionBatches.splice(0)) start()
    this.#overtakes = 0
    this.#isTurnOfOthers = true
    this.#expressionsSince = Number.POSITIVE_INFINITY
    const orderOf = ({ statement }: PendingStatement) => statement.expression?.order ?? 0
    return this.#expressions.splice(0).sort((a, b) => orderOf(a) - orderOf(b))
  }

  #takeStatement(): PendingStatement[] {
    if (this.#continuations.length === 0) {
      this.#isTurnOfOthers = false
      const turn = this.#turns.shift()
      if (turn?.precedesExpression) this.#expressionsSince = Number.NEGATIVE_INFINITY
      turn?.start()
    }
    if (this.#hasExpressions) this.#overtakes++
    return this.#continuations.splice(0, 1)
  }

  /** Empties the queue and returns the statements that were never sent. */
  clear(): PendingStatement[] {
    this.#expressionBatches.length = 0
    this.#turns.length = 0
    return [...this.#expressions.splice(0), ...this.#continuations.splice(0), ...this.#singles.splice(0)]
  }
}
