import { type Any, type Callback, expectInternal, expectRoot } from './clients.js'
import { transactionsOf } from './transact.js'
import type { Transactions } from './transactions.js'

/**
 * Lets `postgresGuard()` or `mysqlGuard()` use the transactions of Knex.
 * @param options The options of `knex.transaction()`.
 * @example
 * ```ts
 * import { knexTransactions, postgresGuard } from 'holdfast/fencing'
 * import knex from 'knex'
 *
 * const connection = 'postgres://postgres@localhost:5432/postgres'
 * const db = knex({ client: 'pg', connection })
 * const guard = postgresGuard(knexTransactions(db))
 * ```
 */
export function knexTransactions<Transaction extends { raw(sql: string): PromiseLike<unknown> }, Options>(
  knex: { readonly isTransaction?: boolean; transaction(work: Callback<Transaction>, options?: Options): Promise<Any> },
  options?: NoInfer<Options>,
): Transactions<Transaction> {
  const caller = 'knexTransactions'
  expectRoot(caller, 'the result of knex()', typeof knex === 'function' && !(knex as Any).isTransaction)
  const { client } = knex as Any
  expectInternal(caller, 'client.query()', client?.query)
  return transactionsOf<Transaction>({
    client: knex,
    database: client.dialect,
    open: (work, gate) =>
      knex.transaction((trx) => {
        gate.watch((trx as Any).client, 'query')
        return work(trx)
      }, options),
    query: (trx, sql) => trx.raw(sql),
  })
}
