import { sizeOfPool } from '../transaction.js'
import { type Any, type Callback, expectPostgresJs4, expectRoot } from './clients.js'
import { transactionsOf } from './transact.js'
import type { Transactions } from './transactions.js'

/**
 * Lets `postgresGuard()` use the transactions of postgres.js 4.
 * @param mode What follows `BEGIN`, such as `'isolation level serializable'`.
 * @example
 * ```ts
 * import { postgresGuard, postgresJsTransactions } from 'holdfast/fencing'
 *
 * declare const sql: any // the result of postgres()
 * const guard = postgresGuard(postgresJsTransactions(sql))
 * ```
 */
export function postgresJsTransactions<Transaction extends { unsafe(sql: string): PromiseLike<unknown> }>(
  sql: { end(): unknown; begin(mode: string, work: Callback<Transaction>): PromiseLike<Any> },
  mode = '',
): Transactions<Transaction> {
  const caller = 'postgresJsTransactions'
  expectRoot(caller, 'the result of postgres()', typeof sql === 'function' && 'end' in sql)
  expectPostgresJs4(caller, sql)
  return transactionsOf<Transaction>({
    client: sql,
    database: 'postgres.js',
    poolSize: () => sizeOfPool(sql),
    open: (work) => sql.begin(mode, work),
    query: (tx, statement) => tx.unsafe(statement.sql),
    queryAlone: (statement) => (sql as Any).unsafe(statement.sql),
  })
}
