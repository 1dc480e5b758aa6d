/** The joined calls of one transaction must not overlap, because the release of one savepoint ends all later ones. */
import { AsyncLocalStorage } from 'node:async_hooks'

/** The calls at one depth of nesting. For each transaction, `last` has the promise of the call that was queued last. */
interface Level {
  readonly depth: number
  readonly last: WeakMap<object, Promise<unknown>>
  /** The level of the call whose callback makes these calls. */
  readonly outer?: Level
  hasEnded?: true
}

const levels = new AsyncLocalStorage<Level>()
const TOP: Level = { depth: 1, last: new WeakMap() }

/**
 * The number of failed calls in each transaction, which is part of a cursor's name. A failed call leaves its cursor
 * open, so the next one needs another name. Names are otherwise reused, because a client may prepare each statement.
 */
const failures = new WeakMap<object, number>()

/** Skips the levels whose callbacks have ended. A timer that such a callback has started still has its context. */
const openLevel = (level: Level): Level => (level.hasEnded ? openLevel(level.outer ?? TOP) : level)

/**
 * Fails a call that was queued behind one that has failed. The application is probably rolling back by now, and its
 * connection may soon serve another transaction.
 */
const refuse = (cause: unknown): Promise<never> =>
  Promise.reject(new Error('the call was not started, because an earlier one in its transaction has failed', { cause }))

/** Runs `work` after the transaction's earlier calls. It gets a name for its savepoint or cursor. */
export function inTurn<T>(transaction: object, work: (name: string) => Promise<T>): Promise<T> {
  const outer = openLevel(levels.getStore() ?? TOP)
  const { depth, last } = outer
  async function start(): Promise<T> {
    const inner: Level = { depth: depth + 1, last: new WeakMap(), outer }
    try {
      return await levels.run(inner, work, `holdfast_${depth}_${failures.get(transaction) ?? 0}`)
    } catch (error) {
      failures.set(transaction, (failures.get(transaction) ?? 0) + 1)
      throw error
    } finally {
      inner.hasEnded = true
    }
  }
  const turn = (last.get(transaction) ?? Promise.resolve()).then(start, refuse)
  const onEnd = () => last.get(transaction) === turn && last.delete(transaction)
  last.set(transaction, turn)
  turn.then(onEnd, onEnd)
  return turn
}
