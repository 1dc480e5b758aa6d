import { systemEnvironment } from '../../../runtime/environment.js'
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
 * @param options The options of a transaction. With Prisma 7, a write fails after 5 seconds unless you raise `timeout`.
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

function prisma7(client: Any, options: Any): Orm<Any> {
  expectInternal(CALLER, '$extends()', client.$extends)
  expectInternal(CALLER, '$parent', client.$parent && client._extensions?.isEmpty)
  // An extension can move a statement to another transaction, where the marker would commit without its work.
  const unextended = (tx: Any): Any => (tx._extensions.isEmpty() ? tx : unextended(tx.$parent))
  const config = client._engineConfig
  expectInternal(CALLER, 'transactionOptions', config?.transactionOptions)
  const { timeout = config.transactionOptions.timeout } = options ?? {}
  // Prisma's timer can roll back between two statements of one call, and the second then commits by itself. The adapter
  // therefore applies the timeout between calls. Accelerate, which has no driver adapter, would refuse this value.
  const untimed = config.adapter ? { ...options, timeout: 2 ** 31 - 1 } : options
  const deadlines = new WeakMap<object, number>()
  const now = () => systemEnvironment().clock.now()
  function assertInTime(tx: object): void {
    if (now() <= Number(deadlines.get(tx))) return
    const message = `the transaction has exceeded its timeout of ${timeout} ms. Pass a higher timeout to ${CALLER}()`
    throw Object.assign(new Error(message), { code: 'P2028' })
  }
  return {
    client,
    database: client._activeProvider,
    open(work, gate) {
      let own: object
      const $allOperations = ({ args, query }: Any) =>
        gate.pass(() => {
          assertInTime(own)
          return query(args)
        })
      return client.$extends({ query: { $allOperations } }).$transaction((tx: object) => {
        own = tx
        deadlines.set(tx, now() + timeout)
        return work(tx)
      }, untimed)
    },
    flush: async (tx) => assertInTime(tx),
    query: (tx, sql) => unextended(tx).$queryRawUnsafe(sql),
    queryAlone: (sql) => unextended(client).$queryRawUnsafe(sql),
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
    overlooksRollback: true,
  }
}
