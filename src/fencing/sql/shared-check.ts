/**
 * The check of a step of `each()`. It locks the tokens' rows in shared mode, so steps overlap, but the statement with
 * which every release of holdfast raises a token waits for them. It changes no token, and accepts only an equal one.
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

/** Whether the step needs the ordinary check, which refuses a stale token, stores a missing one, and works anywhere. */
export const isNotShared = (error: unknown): boolean => NOT_SHARED in Object(error)

/** The transaction must end, because two that both went on to the exclusive lock would deadlock. */
const notShared = (): Error => Object.assign(new Error('the token cannot be shared'), { [NOT_SHARED]: true })

/**
 * At a stricter level, PostgreSQL reports no conflict over a row that was only locked. A later holder's `write()` would
 * then wait for a step, and go on with a snapshot that lacks it. At SERIALIZABLE, the markers' index also makes
 * overlapping steps fail.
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
  // Other nodes do not see a lock.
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
