/** The table that stores the highest fencing token of each resource, and the statements that use it. */
import { assertAccepted, type PresentedFence, type StoredFence } from '../fenced.js'
import { extractRows } from './results.js'
import { list, quoteName, type SqlDialect, type Statement, sql, text, toStatement } from './statement.js'

export const FENCE_TABLE = 'holdfast_fences'

/** The name of the fence table. Without a schema, the connection's default applies. */
export interface FenceTableName {
  readonly table: string
  readonly schema?: string | undefined
}

export const qualifiedName = (dialect: SqlDialect, { table, schema }: FenceTableName): string =>
  `${schema === undefined ? '' : `${quoteName(dialect, schema)}.`}${quoteName(dialect, table)}`

export function createTable(dialect: SqlDialect, tableName: FenceTableName, { mayExist = true } = {}): string {
  const name = qualifiedName(dialect, tableName)
  // MySQL needs binary columns: its collations can ignore trailing spaces and case.
  const [key, scope] = dialect === 'mysql' ? ['VARBINARY(1024)', 'VARBINARY(255)'] : ['TEXT', 'TEXT']
  const end = { postgres: '', mysql: ' ENGINE = InnoDB', sqlite: ' WITHOUT ROWID' }[dialect]
  return (
    `CREATE TABLE ${mayExist ? 'IF NOT EXISTS ' : ''}${name} (resource ${key} NOT NULL PRIMARY KEY, ` +
    `scope ${scope} NOT NULL, fence BIGINT NOT NULL)${end}`
  )
}

/** A PostgreSQL column that has the same value in all statements of a transaction. */
export const TRANSACTION_START = text('CAST(now() AS TEXT) AS began')

export interface FenceStatements {
  /** Raises the stored token if it is lower and has the same scope. Locks the row until the transaction ends. */
  readonly raise: Statement
  /** Reads the stored token. Null if `raise` already returns it. */
  readonly read: Statement | null
}

/** Tokens are passed and read as text, because few clients handle 64-bit integers exactly. */
export function fenceStatements(
  dialect: SqlDialect,
  tableName: FenceTableName,
  { resource, fence, scope }: PresentedFence,
): FenceStatements {
  const name = text(qualifiedName(dialect, tableName))
  const row = text(quoteName(dialect, tableName.table))
  const digits = String(fence)
  const insert = sql`INSERT INTO ${name} (resource, scope, fence)`
  if (dialect === 'mysql') {
    // Send UTF-8 bytes, so that the connection's character set does not matter.
    const [key, from] = [resource, scope].map((each) => sql`UNHEX(${Buffer.from(each).toString('hex')})`)
    const raised = sql`IF(scope = VALUES(scope) AND fence < VALUES(fence), VALUES(fence), fence)`
    return {
      raise: toStatement(
        dialect,
        sql`${insert} VALUES (${key}, ${from}, CAST(${digits} AS SIGNED)) ON DUPLICATE KEY UPDATE fence = ${raised}`,
      ),
      // FOR UPDATE reads the latest row instead of the transaction's snapshot.
      read: toStatement(
        dialect,
        sql`SELECT HEX(scope) AS scope, CAST(fence AS CHAR) AS fence FROM ${name} WHERE resource = ${key} FOR UPDATE`,
      ),
    }
  }
  const isHigher = sql`${row}.scope = excluded.scope AND ${row}.fence < excluded.fence`
  const began = dialect === 'postgres' ? sql`, ${TRANSACTION_START}` : text('')
  const clauses = [
    sql`${insert} VALUES (${resource}, ${scope}, CAST(${digits} AS BIGINT))`,
    sql`ON CONFLICT (resource) DO UPDATE SET fence = CASE WHEN ${isHigher} THEN excluded.fence ELSE ${row}.fence END`,
    sql`RETURNING scope, CAST(fence AS TEXT) AS fence${began}`,
  ]
  return { raise: toStatement(dialect, list(clauses, ' ')), read: null }
}

/** Compares the presented token with the row that the database returned, and throws unless it is accepted. */
export function assertResultAccepted(dialect: SqlDialect, presented: PresentedFence, result: unknown): void {
  const { scope, fence } = parseStoredFence(extractRows(result))
  assertAccepted(presented, { fence, scope: dialect === 'mysql' ? Buffer.from(scope, 'hex').toString() : scope })
}

function parseStoredFence([row]: readonly Record<string, unknown>[]): StoredFence {
  const { scope, fence } = row ?? {}
  if (typeof scope !== 'string' || typeof fence !== 'string')
    throw new TypeError(
      "run must resolve with the statement's rows, but got no row with string columns scope and fence",
    )
  return { scope, fence: BigInt(fence) }
}
