import * as check from '../../../util/validate.js'
import { type Any, type Callback, expectInternal, expectRoot } from './clients.js'
import { transactionsOf } from './transact.js'
import type { Transactions } from './transactions.js'

/**
 * Lets `postgresGuard()` or `mysqlGuard()` use the transactions of TypeORM. The callback gets an `EntityManager`.
 * @example
 * ```ts
 * import { postgresGuard, typeormTransactions } from 'holdfast/fencing'
 *
 * declare const dataSource: any // your DataSource
 * const guard = postgresGuard(typeormTransactions(dataSource))
 * ```
 */
export function typeormTransactions<Manager extends { query(sql: string): Promise<unknown> }, Level>(
  dataSource: { readonly manager: Manager; transaction(level: Level, work: Callback<NoInfer<Manager>>): Promise<Any> },
  options: { readonly isolationLevel?: NoInfer<Level> | undefined } = {},
): Transactions<Manager> {
  const caller = 'typeormTransactions'
  const source: Any = dataSource
  expectRoot(caller, 'a DataSource', source?.manager && typeof source.transaction === 'function')
  expectInternal(caller, 'createQueryRunner()', source.createQueryRunner && Array.isArray(source.subscribers))
  check.knownOptions(caller, options, ['isolationLevel'])
  const { isolationLevel } = options
  return transactionsOf<Manager>({
    client: source,
    database: source.options.type,
    open: (work, gate) =>
      source.transaction(...(isolationLevel ? [isolationLevel] : []), (manager: Manager) => {
        gate.watch((manager as Any).queryRunner, 'query')
        return work(manager)
      }),
    query: (manager, sql) => manager.query(sql),
    hasCommitHook: () => source.subscribers.some((each: Any) => each.beforeTransactionCommit),
  })
}
