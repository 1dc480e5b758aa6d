/**
 * Notices a callback that sends nothing through the transaction of `openWith`, so that the guard can warn of it. The
 * guard does not see that transaction's statements, so it compares a counter on the server before and after the
 * callback. That takes two round trips, so each callback is checked only once.
 */
import { extractRows } from '../results.js'
import { plainStatement, type Run, type SqlDialect } from '../statement.js'
import type { Call } from '../transaction.js'

/** The callbacks that have been checked, by source text, because each call usually passes a new function object. */
const watched = new Set<string>()

/** PostgreSQL locks each table that a transaction reads or changes, so the number of locks shows the callback's use. */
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
  // MySQL's counter includes the statement that reads it, so it rises by one even if the callback sends nothing.
  const countIfUnused = (await count()) + (isMysql ? 1 : 0)
  return async () => {
    if (watched.has(String(callback))) return
    // If this query fails, the transaction has probably failed. The guard's next statement reports that more clearly.
    const found = await count().catch(() => undefined)
    if (found === undefined) return
    if (found === countIfUnused) onUnused()
    watched.add(String(callback))
  }
}
