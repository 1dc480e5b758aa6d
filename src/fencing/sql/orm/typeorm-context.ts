/** Keeps a guard's own transaction apart from the one that typeorm-transactional keeps in the async context. */
import type { Any } from './clients.js'
import { Gate } from './gate.js'

const REPOSITORY_METHODS = ['getRepository', 'getTreeRepository', 'withRepository']

const warned = new Set<string>()

function warnOnce(message: string): void {
  if (!warned.has(message))
    process.emitWarning(message, { type: 'HoldfastWarning', code: 'HOLDFAST_OTHER_TRANSACTION' })
  warned.add(message)
}

/**
 * typeorm-transactional makes every repository use the transaction of the async context. This keeps the repositories
 * that `manager` returns on its own transaction. `maker` is the object whose `methods` return them.
 */
export function pinRepositories(manager: unknown, maker: Any = manager, methods = REPOSITORY_METHODS): void {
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

/**
 * Returns a wrapper of `manager` that warns when the callback asks for a repository. Under typeorm-transactional, every
 * other repository uses the enclosing transaction, so the callback may wrongly expect the same of this one. The manager
 * itself is not patched, because TypeORM's `save()` asks it for a repository too.
 */
export function warningOfRepositories<Manager extends object>(manager: Manager): Manager {
  const view = Object.create(manager)
  for (const name of REPOSITORY_METHODS)
    view[name] = (...args: unknown[]) => {
      warnOnce(
        "the guard's callback uses a repository of the guard's own transaction inside a transaction of " +
          'typeorm-transactional. It does not see the rows that the enclosing transaction has inserted, and waits ' +
          'for those that it has changed. To write in the enclosing transaction, use guard.join(dataSource.manager)',
      )
      return (manager as Any)[name](...args)
    }
  return view
}

/** For each gate, the query runner of the application's enclosing transaction. `watched` has the patched runners. */
const enclosing = new WeakMap<Gate, object>()
const watched = new WeakSet<object>()

/**
 * Refuses or warns of a write that the guard's callback sends to the application's enclosing transaction. Such a write
 * is not protected by the token check, and does not commit together with the marker.
 */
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
        "Use guard.join(dataSource.manager) there, or set the guard's option openWith"
      if (current.isBlind && !current.isUsed) throw new TypeError(`${message}. The statement was not sent`)
      // The callback has or uses the guard's transaction, so it may be sending this write outside it on purpose.
      warnOnce(message)
    }
    return query.call(runner, sql, ...rest)
  }
}
