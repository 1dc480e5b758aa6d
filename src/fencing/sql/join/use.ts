/**
 * Notices a callback whose services do not use the transaction of `openWith`. The guard does not see the statements in
 * that transaction, so it asks the server. That takes two round trips, so it asks only until it knows the answer for
 * each callback.
 */
import { extractRows } from '../results.js'
import { plainStatement, type Run, type SqlDialect } from '../statement.js'
import type { Call } from '../transaction.js'

/** The source of each callback that has been watched. A callback is usually a new function for each call. */
const watched = new Set<string>()

/** PostgreSQL locks each table that a transaction reads or changes, until the transaction ends. */
const COUNT_LOCKS = 'SELECT count(*) AS value FROM pg_locks WHERE pid = pg_backend_pid()'
const COUNT_STATEMENTS = "SHOW SESSION STATUS LIKE 'Questions'"

/** Call this before the callback. The returned function calls `onUnused` if the callback has sent nothing since. */
export async function watchUse(
  dialect: SqlDialect,
  send: Run,
  { callback, onUnused }: Call,
): Promise<(() => Promise<void>) | undefined> {
  if (!onUnused || watched.has(String(callback))) return undefined
  const isMysql = dialect === 'mysql'
  const question = plainStatement(isMysql ? COUNT_STATEMENTS : COUNT_LOCKS)
  const count = async () => Number(extractRows(await send(question))[0]?.value)
  // MySQL also counts the second question.
  const countIfUnused = (await count()) + (isMysql ? 1 : 0)
  return async () => {
    if (watched.has(String(callback))) return
    // If the transaction has failed, the guard's next statement gives the better error.
    const found = await count().catch(() => undefined)
    if (found === undefined) return
    if (found === countIfUnused) onUnused()
    watched.add(String(callback))
  }
}
