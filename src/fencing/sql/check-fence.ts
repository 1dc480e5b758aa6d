import * as check from '../../util/validate.js'
import {
  checkedGuardOptions,
  checkName,
  type Fenced,
  type GuardOptions,
  type Presented,
  presentedBy,
} from '../fenced.js'
import { FENCE_TABLE, type FencePlace, judgeAnswer, questions } from './fence-table.js'
import { checkDialect, type SqlDialect, type Statement } from './statement.js'

/** Sends one statement with your client, and gives what the client gives. */
export type Run = (statement: Statement) => unknown

export interface CheckFenceOptions extends GuardOptions {
  readonly dialect: SqlDialect
  /** Runs a statement **inside the transaction** of your writes. */
  readonly run: Run
  /** Where the fences are kept: `holdfast fence sql` prints it. Default `holdfast_fences`. */
  readonly table?: string
  /** Of the table. Default: `public` in PostgreSQL, the connection's database in MySQL. All writers must meet at the same one. */
  readonly schema?: string
}

/**
 * For a transaction of your own, whatever client or query builder it is made with: the first thing in it. Until the transaction ends,
 * nobody with another fence gets by.
 *
 * The dangerous case: `run` outside of the transaction. Then a later holder may write between this check and your writes.
 * @throws {StaleFenceError} when a later holder has been here: let the transaction fail.
 */
export async function checkFence(lease: Fenced, options: CheckFenceOptions): Promise<void> {
  checkedGuardOptions('checkFence', options, ['dialect', 'run', 'table', 'schema'])
  const { dialect, run, table = FENCE_TABLE } = options
  checkDialect(dialect)
  const { schema = dialect === 'postgres' ? 'public' : undefined } = options
  if (schema !== undefined) checkName('schema', schema)
  check.callable('run', run)
  checkName('table', table)
  await raiseFence(dialect, run, { table, schema }, presentedBy(lease, options))
}

export async function raiseFence(
  dialect: SqlDialect,
  run: Run,
  place: FencePlace,
  presented: Presented,
): Promise<void> {
  const { raise, read } = questions(dialect, place, presented)
  const answer = await run(raise)
  judgeAnswer(dialect, presented, read ? await run(read) : answer)
}
