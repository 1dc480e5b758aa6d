/** What the adapters share. They import no ORM, and take the type of a transaction from the client that they get. */
import type { Gate } from './gate.js'

// biome-ignore lint/suspicious/noExplicitAny: an adapter's types describe only the members that it calls
export type Any = any
export type Callback<Transaction> = (transaction: Transaction) => Promise<Any>

/**
 * Throws unless the adapter was given the ORM's root client. With a transaction instead, the guard's transactions would
 * be nested in it, and the guard would report a commit that has not happened.
 */
export function expectRoot(caller: string, expected: string, isRoot: unknown): void {
  if (!isRoot) throw new TypeError(`${caller}: pass ${expected}, and not a transaction or another object`)
}

/** Throws if the ORM lacks a private member that the adapter needs. Going on could let a statement commit unchecked. */
export function expectInternal(caller: string, name: string, isPresent: unknown): void {
  if (!isPresent)
    throw new TypeError(
      `${caller}: this version of the ORM lacks ${name}, which the adapter relies on. ` +
        'Use the latest versions of the ORM and of holdfast, or use checkFence',
    )
}

/** Refuses postgres.js 3, which is recognised by its lack of the member `stats`. */
export function expectPostgresJs4(caller: string, client: object): void {
  if (!('stats' in client))
    throw new TypeError(
      `${caller}: postgres.js must be version 4 or later. On version 3, a holder that resumes after the idle ` +
        "timeout can overwrite the next holder's write. Upgrade it, or use checkFence without that timeout",
    )
}

const listenedTo = new WeakSet<object>()

function ignoreErrors(emitter: Any): void {
  if (!listenedTo.has(emitter)) emitter.on('error', () => {})
  listenedTo.add(emitter)
}

/**
 * Returns the name of a pool's driver if it is a known one. It also makes sure that the pool can cope when the idle
 * timeout closes a connection: a pool of `pg` gets error listeners, and postgres.js 3 is refused.
 */
export function preparePool(caller: string, pool: Any): 'pg' | 'mysql2' | 'postgres.js' | undefined {
  if (typeof pool?.getConnection === 'function') return 'mysql2'
  if (typeof pool?.begin === 'function' && typeof pool.unsafe === 'function' && 'CLOSE' in pool) {
    expectPostgresJs4(caller, pool)
    return 'postgres.js'
  }
  if (typeof pool?.totalCount !== 'number') return undefined
  // If the server closes a connection of `pg` that has no listener, the process crashes.
  if (!listenedTo.has(pool)) pool.on('acquire', ignoreErrors)
  ignoreErrors(pool)
  return 'pg'
}

/** Gates the executor of a Kysely transaction, and those that `withSchema()` and its relatives derive from it. */
export function watchExecutor(executor: Any, gate: Gate): unknown {
  gate.watch(executor, 'executeQuery')
  for (const name of ['withPlugin', 'withPlugins', 'withPluginAtFront', 'withoutPlugins']) {
    const derive = executor[name]
    executor[name] = (...args: unknown[]) => watchExecutor(derive.apply(executor, args), gate)
  }
  return executor
}
