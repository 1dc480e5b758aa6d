/** The joined calls of one transaction must not overlap, because the release of one savepoint ends all later ones. */
import { AsyncLocalStorage } from 'node:async_hooks'

/** The calls at one depth of nesting. `last` has the end of each transaction's queue. */
interface Level {
  readonly depth: number
  readonly last: WeakMap<object, Promise<unknown>>
  /** The level of the call whose callback makes these calls. */
  readonly outer?: Level
  hasEnded?: true
}

const levels = new AsyncLocalStorage<Level>()
const TOP: Level = { depth: 1, last: new WeakMap() }

/** A failed call leaves its cursor open, so later ones need other names. Few are used, as a client may prepare each. */
const failures = new WeakMap<object, number>()

/** A timer keeps the context of a callback that has ended. */
const openLevel = (level: Level): Level => (level.hasEnded ? openLevel(level.outer ?? TOP) : level)

/** The application is probably rolling back, and its connection may soon serve another transaction. */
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
