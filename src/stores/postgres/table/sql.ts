/** Turns SQL text into statements. */
import type { Statement } from '../../sql-table/client.js'
import type { Values } from './encoding.js'

/** Plain text is never prepared. */
export type Sql = string | Omit<Statement, 'values'>

/**
 * Makes a proxy that splits reads send a `select` to the primary. A locking clause does not apply to `with` queries, so
 * it locks nothing and needs no privilege. Other statements are returned unchanged.
 */
const onPrimary = (statement: string): string =>
  statement.startsWith('select ') ? `with latest as (${statement}) select * from latest for update` : statement

/**
 * A statement that finds its rows by their IDs, so that it may be prepared. Listing and pruning are rare, and their
 * plans depend on the table. So do lookups of records: while their table is nearly empty, the planner may choose its
 * second index, which a plan that was kept would then read whole for every record.
 */
export const byId = (text: string, facts: Pick<Statement, 'hasBase64'> = {}): Sql => ({
  text: onPrimary(text),
  isPreparable: true,
  ...facts,
})

export const withValues = (sql: Sql, values: Values): Statement & { readonly values: string[] } => ({
  ...(typeof sql === 'string' ? { text: onPrimary(sql) } : sql),
  values: values.map(String),
})
