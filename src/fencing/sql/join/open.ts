/**
 * Refuses a call of `each()` inside a transaction that its lease has joined. That transaction locks the token and
 * cannot end until `each()` returns, so `each()` would wait for ever.
 */
import { sleep, systemEnvironment } from '../../../runtime/environment.js'
import { quoteInput } from '../../../util/redact.js'
import { hasState } from '../classify.js'
import { qualifiedName, sqlString } from '../fence-table.js'
import type { Marker } from '../once/marker.js'
import { hasRows } from '../results.js'
import { sql, text, toStatement } from '../statement.js'
import type { Transact } from '../transaction.js'
import { type Join, joinOf } from './latest.js'

/** How long to wait for the joined transaction to end before refusing, because its COMMIT may already be on its way. */
const PATIENCE_MS = 1_000
const POLL_MS = 100

/** Fails at once if the row is locked. MariaDB executes the first of these SQL comments, and MySQL 8 the second. */
const NO_WAIT = '/*M! LOCK IN SHARE MODE NOWAIT */ /*!80000 FOR SHARE NOWAIT */'
const LOCKED = /^(?:1205|3572|ER_LOCK_WAIT_TIMEOUT|ER_LOCK_NOWAIT)$/

async function isOpen(transact: Transact<unknown>, { table, resource, id }: Join): Promise<boolean> {
  const { dialect, tableName } = table
  if (dialect === 'postgres') {
    const read = toStatement(
      dialect,
      sql`SELECT 1 WHERE txid_status(CAST(CAST(${id} AS TEXT) AS BIGINT)) = 'in progress'`,
    )
    return transact({ claims: [], read }, (_client, { result }) => hasRows(result))
  }
  const select = text(`SELECT '1' AS free FROM ${qualifiedName(dialect, tableName)}`)
  const read = toStatement(dialect, sql`${select} WHERE resource = ${sqlString(dialect, resource)} ${text(NO_WAIT)}`)
  return transact({ claims: [], read }, () => false).catch((error: unknown) => {
    if (hasState(error, LOCKED)) return true
    throw error
  })
}

export async function assertNotJoined(transact: Transact<unknown>, holder: object, whole: Marker): Promise<void> {
  const join = joinOf(holder, whole.table, whole.claims)
  if (!join) return
  const { clock } = systemEnvironment()
  const deadline = clock.now() + PATIENCE_MS
  while ((await isOpen(transact, join)) && joinOf(holder, whole.table, whole.claims)) {
    if (clock.now() >= deadline)
      throw new Error(
        'each() would wait for a transaction that this lease has joined, which is still open and locks the token of ' +
          `${quoteInput(join.resource)}. Each item has a transaction of its own, so call each() outside yours`,
      )
    await sleep(clock, POLL_MS, { keepAlive: true })
  }
}
