import type { AllowUndefined } from '../../util/allow-undefined.js'
import * as check from '../../util/validate.js'
import {
  checkName,
  type Fenced,
  type GuardOptions,
  type PresentedFence,
  presentFence,
  validateGuardOptions,
} from '../fenced.js'
import { assertResultAccepted, FENCE_TABLE, type FenceTableName, fenceStatements } from './fence-table.js'
import { checkDialect, type Run, type SqlDialect } from './statement.js'
import { warnOutsideTransaction } from './transaction-check.js'

/** The options of `checkFence()`. */
export interface CheckFenceOptions extends GuardOptions {
  /** The kind of database. */
  readonly dialect: SqlDialect
  /** Runs a statement **inside the transaction** of your writes. */
  readonly run: Run
  /** The fence table, which `holdfast fence sql` defines. Default: `holdfast_fences`. */
  readonly table?: string
  /**
   * The schema of the fence table, which must be the same for all writers. Default: `public` in PostgreSQL, the
   * connection's database in MySQL.
   */
  readonly schema?: string
}

/**
 * Checks and records a fencing token in your own transaction, with any client or query builder. Call it first in the
 * transaction. Other holders are blocked until the transaction ends.
 *
 * If `run` executes outside the transaction, a newer holder can write between the check and your writes. That
 * causes the process warning `HOLDFAST_NO_TRANSACTION` on PostgreSQL, and on MySQL if `run` returns mysql2's result.
 * On SQLite, and on MySQL through Kysely, Prisma, TypeORM, Sequelize or MikroORM, you get no warning, so review your
 * `run` function yourself.
 *
 * If a holder pauses in the middle of a transaction, the next holder's check waits for it. To limit the wait on
 * PostgreSQL, run `SET LOCAL idle_in_transaction_session_timeout = '10s'` before the check. The server then closes the
 * connection of a transaction that is idle for that long, even a healthy one that is waiting for another service.
 *
 * With that timeout, a `pg` pool needs `pool.on('connect', (client) => client.on('error', () => {}))` as well as its
 * own `error` listener, also under Drizzle or Kysely. Otherwise the closed connection crashes the process.
 *
 * **With postgres.js, also under Drizzle, set the timeout only on version 4 or later.** On version 3, a holder that
 * resumes after the timeout can overwrite the next holder's write, or crash. Leave the timeout off there, also in the
 * settings of the role and the server. The next holder then waits for the paused one.
 *
 * On MySQL, set the session's `wait_timeout`, which also closes connections that are idle outside a transaction.
 * SQLite has no such timeout, so there the next holder is blocked until the paused process resumes or is killed.
 *
 * @throws {StaleFenceError} If a higher token has been recorded. Roll the transaction back.
 * @example
 * ```ts
 * import type { Client } from 'pg'
 * import type { Lease } from 'holdfast'
 * import { checkFence } from 'holdfast/fencing'
 *
 * declare const lease: Lease
 * declare const client: Client // after BEGIN
 * await checkFence(lease, {
 *   dialect: 'postgres',
 *   run: ({ sql, params }) => client.query(sql, params),
 * })
 * ```
 */
export async function checkFence(lease: Fenced, options: AllowUndefined<CheckFenceOptions>): Promise<void> {
  validateGuardOptions('checkFence', options, ['dialect', 'run', 'table', 'schema'])
  const { dialect, run, table = FENCE_TABLE } = options
  checkDialect(dialect)
  const { schema = dialect === 'postgres' ? 'public' : undefined } = options
  if (schema !== undefined) checkName('schema', schema)
  check.callable('run', run)
  checkName('table', table)
  const presented = presentFence(lease, options)
  const raised = await raiseFence(dialect, run, { table, schema }, presented)
  await warnOutsideTransaction(dialect, run, raised, presented.resource)
}

/** Returns the client's result for the statement that raises the token. */
export async function raiseFence(
  dialect: SqlDialect,
  run: Run,
  tableName: FenceTableName,
  presented: PresentedFence,
): Promise<unknown> {
  const { raise, read } = fenceStatements(dialect, tableName, presented)
  const result = await run(raise)
  assertResultAccepted(dialect, presented, read ? await run(read) : result)
  return result
}
