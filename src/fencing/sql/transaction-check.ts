/** Detects a `checkFence` call whose statements run outside a transaction. */
import { quoteInput } from '../../util/redact.js'
import { TRANSACTION_START } from './fence-table.js'
import { extractRows } from './results.js'
import { type Run, type SqlDialect, sql, toStatement } from './statement.js'

/** A flag in the status of a MySQL reply. */
const SERVER_STATUS_IN_TRANS = 1

/** The source texts of the `run` functions that have been reported. Each call usually gets a new closure. */
const reported = new Set<string>()

/** Emits a process warning, once for each `run` function. `raised` is the result of raising the token. */
export async function warnOutsideTransaction(
  dialect: SqlDialect,
  run: Run,
  raised: unknown,
  resource: string,
): Promise<void> {
  if (!(await hasCommitted(dialect, run, raised)) || reported.has(String(run))) return
  reported.add(String(run))
  process.emitWarning(
    `checkFence ran outside a transaction, so a former holder can still write to ${quoteInput(resource)} ` +
      "after the check. Make run use the transaction of your writes, not the pool or the ORM's root client",
    { type: 'HoldfastWarning', code: 'HOLDFAST_NO_TRANSACTION' },
  )
}

/** Returns false if it cannot tell. No statement may fail here, because that would abort the caller's transaction. */
async function hasCommitted(dialect: SqlDialect, run: Run, raised: unknown): Promise<boolean> {
  if (dialect === 'sqlite') return false
  if (dialect === 'mysql') {
    const status = ([raised].flat()[0] as { serverStatus?: unknown } | null | undefined)?.serverStatus
    return typeof status === 'number' && (status & SERVER_STATUS_IN_TRANS) === 0
  }
  const startOf = (result: unknown) => extractRows(result)[0]?.began
  const began = startOf(raised)
  return began !== undefined && began !== startOf(await run(toStatement(dialect, sql`SELECT ${TRANSACTION_START}`)))
}
