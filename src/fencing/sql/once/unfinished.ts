/**
 * MySQL and SQLite cannot refuse a commit in a callback, and MySQL's DDL commits by itself. A marker's `fence` is
 * therefore negative there until its work has finished in an intact transaction.
 */
import { quoteInput } from '../../../util/redact.js'
import type { PresentedFence } from '../../fenced.js'
import { type FenceTable, type FenceTableName, qualifiedName, sqlString } from '../fence-table.js'
import { type Fragment, type SqlDialect, type Statement, sql, text, toStatement } from '../statement.js'

/** Matches the marker only if this call has inserted it, because each call stores a random value in `scope`. */
const isOwn = (dialect: SqlDialect, { resource, scope }: PresentedFence): Fragment =>
  sql`resource = ${sqlString(dialect, resource)} AND scope = ${sqlString(dialect, scope)}`

export function finishMarker(dialect: SqlDialect, tableName: FenceTableName, marker: PresentedFence): Statement {
  const table = text(qualifiedName(dialect, tableName))
  return toStatement(dialect, sql`UPDATE ${table} SET fence = ABS(fence) WHERE ${isOwn(dialect, marker)}`)
}

export const deleteMarker = ({ dialect, tableName }: FenceTable, marker: PresentedFence): Statement =>
  toStatement(dialect, sql`DELETE FROM ${text(qualifiedName(dialect, tableName))} WHERE ${isOwn(dialect, marker)}`)

/** The error's SQL has the marker's name in hexadecimal, so that it is safe to copy whatever the name contains. */
export function unfinishedError({ dialect, tableName }: FenceTable, resource: string): Error {
  const table = qualifiedName(dialect, tableName)
  const bytes = `X'${Buffer.from(resource).toString('hex')}'`
  const filter = `WHERE resource = ${dialect === 'mysql' ? bytes : `CAST(${bytes} AS TEXT)`} AND fence < 0`
  const message =
    `the work of ${quoteInput(resource)} is unfinished, because an earlier attempt committed in the middle of it. ` +
    'Nothing was written now. This happens after a COMMIT in the callback, after a statement such as TRUNCATE or ' +
    'ALTER TABLE on MySQL, and if a transaction commits although a joined call has failed. Correct the program, ' +
    'wait until that attempt has ended, and check the data. ' +
    `To let the work run again: DELETE FROM ${table} ${filter}; ` +
    `To accept it as done: UPDATE ${table} SET fence = -fence ${filter};`
  return Object.assign(new Error(message), { code: 'ERR_ONCE_UNFINISHED' })
}
