/**
 * The token check for a step of `each()`. It locks the tokens' rows in shared mode, so that steps can overlap, while a
 * later holder must still wait for them to record its token, whichever release of holdfast it runs. The check changes
 * no token, and passes only if the stored one equals the lease's.
 */
import { assertNotLost } from '../ended.js'
import type { PresentedFence, StoredFence } from '../fenced.js'
import type { Claim } from '../group.js'
import { raiseFences } from './check-fence.js'
import { type FenceTable, qualifiedName, sqlInteger, sqlString, storedFences } from './fence-table.js'
import { hasSeveralWriters, locateTable } from './mysql-servers.js'
import { finishMarker } from './once/unfinished.js'
import { hasRows } from './results.js'
import { type Fragment, list, quoteName, type Run, sql, text, toStatement } from './statement.js'
import type { Call, Checked } from './transaction.js'

/** A global symbol, because the adapter and the guard can come from different builds of this package. */
const NOT_SHARED = Symbol.for('holdfast.notShared')

/**
 * Whether the error says that the shared check could not be used. The caller then makes the ordinary check, which
 * refuses a stale token, stores a missing one, and works with any server settings.
 */
export const isNotShared = (error: unknown): boolean => NOT_SHARED in Object(error)

/**
 * A step starts a new transaction after this error. If two steps kept their shared locks and both went on to the
 * exclusive lock of the ordinary check, they would deadlock.
 */
const notShared = (): Error => Object.assign(new Error('the token cannot be shared'), { [NOT_SHARED]: true })

/**
 * The shared check is used only at READ COMMITTED. At a stricter level, a later holder's `write()` would wait for a
 * step, and go on with a snapshot that lacks the step's work, because PostgreSQL reports no conflict over a row that
 * was only locked. At SERIALIZABLE, overlapping steps would also conflict over the index of the markers.
 */
const IS_READ_COMMITTED = "current_setting('transaction_isolation') = 'read committed'"

function lockOf({ dialect, tableName }: FenceTable, { presented: { resource, scope, fence } }: Claim): Fragment {
  const isOurs = sql`resource = ${sqlString(dialect, resource)} AND scope = ${sqlString(dialect, scope)}`
  const select = text(
    `SELECT ${dialect === 'mysql' ? "'1'" : 'true'} AS held FROM ${qualifiedName(dialect, tableName)}`,
  )
  const mode = text(dialect === 'mysql' ? 'LOCK IN SHARE MODE' : 'FOR SHARE')
  return sql`${select} WHERE ${isOurs} AND fence = ${sqlInteger(dialect, fence)} ${mode}`
}

async function shareOnPostgres(table: FenceTable, run: Run, { claims, markers = [] }: Call): Promise<Checked> {
  const { dialect, tableName } = table
  const isHeld = list([text(IS_READ_COMMITTED), ...claims.map((claim) => sql`(${lockOf(table, claim)})`)], ' AND ')
  if (markers.length !== 1) {
    if (!hasRows(await run(toStatement(dialect, sql`SELECT 1 WHERE ${isHeld}`)))) throw notShared()
    return { stored: markers.length > 0 ? (await raiseFences(dialect, run, tableName, [], markers)).markers : [] }
  }
  const { resource, scope, fence } = markers[0] as PresentedFence
  const clauses = [
    text(`INSERT INTO ${qualifiedName(dialect, tableName)} (resource, scope, fence)`),
    sql`SELECT ${resource}, ${scope}, ${sqlInteger(dialect, fence)} WHERE ${isHeld}`,
    text(`ON CONFLICT (resource) DO UPDATE SET fence = ${quoteName(dialect, tableName.table)}.fence`),
    text('RETURNING scope, CAST(fence AS TEXT) AS fence'),
  ]
  const stored = storedFences(dialect, markers, await run(toStatement(dialect, list(clauses, ' '))), false)
  if (!stored[0]) throw notShared()
  return { stored: stored as StoredFence[] }
}

async function shareOnMysql(table: FenceTable, run: Run, { claims, markers = [] }: Call): Promise<Checked> {
  const { dialect, tableName } = table
  for (const claim of claims) if (!hasRows(await run(toStatement(dialect, lockOf(table, claim))))) throw notShared()
  // In a cluster with several writers, a shared lock would not hold back a later holder on another node.
  if (await hasSeveralWriters(table, run)) throw notShared()
  const marker = markers.at(-1)
  if (!marker) return { stored: [] }
  const results = await raiseFences(dialect, run, tableName, [], markers)
  return {
    stored: results.markers,
    finish: finishMarker(dialect, await locateTable(table, run, results.stored), marker),
  }
}

export async function shareTokens(table: FenceTable, run: Run, call: Call): Promise<Checked> {
  const checked = await (table.dialect === 'mysql' ? shareOnMysql : shareOnPostgres)(table, run, call)
  for (const { lease } of call.claims) assertNotLost(lease)
  return checked
}
