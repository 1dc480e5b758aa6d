import { type Any, type Callback, expectInternal, expectRoot } from './clients.js'
import { type Orm, transactionsOf } from './transact.js'
import type { Transactions } from './transactions.js'

const CALLER = 'prismaTransactions'

type Prisma7<Transaction, Options> = {
  $connect(): unknown
  $transaction(work: Callback<Transaction>, options?: Options): Promise<Any>
}
type Prisma8<Transaction, Options> = {
  close(): unknown
  transaction(work: (transaction: Transaction) => PromiseLike<Any>, options?: Options): Promise<Any>
}

/**
 * Lets `postgresGuard()` or `mysqlGuard()` use the transactions of Prisma 7 or 8. On MySQL, but not on MariaDB, pass
 * `{ useTextProtocol: true }` as the second argument of `PrismaMariaDb`.
 * @param options The options of Prisma's transactions. Prisma 7 ends one after 5 seconds unless you raise `timeout`.
 * @example
 * ```ts
 * import { postgresGuard, prismaTransactions } from 'holdfast/fencing'
 *
 * declare const prisma: any // your PrismaClient
 * const guard = postgresGuard(prismaTransactions(prisma, { timeout: 60_000 }))
 * ```
 */
export function prismaTransactions<Transaction, Options>(
  prisma: Prisma7<Transaction, Options> | Prisma8<Transaction, Options>,
  options?: NoInfer<Options>,
): Transactions<Transaction> {
  return transactionsOf((prisma as Any)?.$connect ? prisma7(prisma, options) : prisma8(prisma, options))
}

function prisma7(client: Any, options: unknown): Orm<Any> {
  expectInternal(CALLER, '$extends()', client.$extends)
  return {
    client,
    database: client._activeProvider,
    open(work, gate) {
      const $allOperations = ({ args, query }: Any) => gate.pass(() => query(args))
      return client.$extends({ query: { $allOperations } }).$transaction(work, options)
    },
    query: (tx, sql) => tx.$queryRawUnsafe(sql),
  }
}

function prisma8(client: Any, options: unknown): Orm<Any> {
  expectRoot(CALLER, "Prisma's client", typeof client?.close === 'function' && typeof client.transaction === 'function')
  expectInternal(CALLER, 'raw.sql()', client.raw?.sql)
  function query(on: Any, sql: string): PromiseLike<unknown> {
    const template = Object.assign([sql], { raw: [sql] })
    return on.query(on.raw.sql(template).returnsRow({ value: 'pg/text@1' }).build())
  }
  return {
    client,
    database: 'postgres',
    open: (work) => client.transaction(work, options),
    query,
    queryAlone: (sql) => query(client, sql),
  }
}
