/** Keeps a guard's own transaction apart from the one that typeorm-transactional keeps in the async context. */
import type { Any } from './clients.js'
import { Gate } from './gate.js'

/** Keeps the repositories of `manager` on its transaction. `maker` is the object whose `methods` return them. */
export function pinRepositories(
  manager: unknown,
  maker: Any = manager,
  methods: readonly string[] = ['getRepository', 'getTreeRepository', 'withRepository'],
): void {
  for (const name of methods) {
    const make = maker[name]
    function value(...args: unknown[]): unknown {
      const repository = make.apply(maker, args)
      if (Object.hasOwn(repository, 'manager')) return repository
      Object.defineProperty(repository, 'manager', { value: manager, writable: true, configurable: true })
      pinRepositories(manager, repository, ['extend'])
      return repository
    }
    Object.defineProperty(maker, name, { value, writable: true, configurable: true })
  }
}

/** The transaction that encloses each gate's, and those that are being watched. */
const enclosing = new WeakMap<Gate, object>()
const watched = new WeakSet<object>()
let hasWarned = false

/** Notices a write that a callback sends to the enclosing transaction, where it outlasts the check and the marker. */
export function watchEnclosing(runner: Any, gate: Gate): void {
  enclosing.set(gate, runner)
  if (watched.has(runner)) return
  watched.add(runner)
  const { query } = runner
  runner.query = async (sql: string, ...rest: unknown[]) => {
    const current = Gate.current()
    if (current && enclosing.get(current) === runner && /^\s*(?:INSERT|UPDATE|DELETE|REPLACE|MERGE)\b/i.test(sql)) {
      const message =
        "the guard's callback writes through the enclosing transaction, which the guard does not protect. " +
        'Use guard.join(dataSource.manager) there'
      if (current.isBlind && !current.isUsed) throw new TypeError(`${message}. The statement was not sent`)
      // This may be a write that is meant to stay outside, beside the guarded ones.
      if (!hasWarned) process.emitWarning(message, { type: 'HoldfastWarning', code: 'HOLDFAST_OTHER_TRANSACTION' })
      hasWarned = true
    }
    return query.call(runner, sql, ...rest)
  }
}
