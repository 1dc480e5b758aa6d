/** The record table, on the session that holds the lock. */
import type { RecordTable } from '../../shared/record-table.js'
import { TABLE_STALL_MS } from '../../sql-session/backend.js'
import type { Executor } from '../../sql-session/operations.js'
import { lockOf } from '../keys.js'
import { type Ownership, PostgresRecords } from '../records.js'
import { withValues } from '../table/sql.js'
import { RECORD_TABLES, type StatementRunner, Tables } from '../table/tables.js'
import { OWN_LOCKS } from './queries.js'

/** A statement that a pooler routes to another backend finds nothing, even if that backend has the lock. */
const heldBySession = (from: string): string =>
  `select * from ${from} where pid::int = pg_backend_pid() and (lock_id::bigint in (${OWN_LOCKS})) is true`

const SESSION_OWNERSHIP: Ownership = {
  columns: ['lock_id', 'pid'],
  valuesOf: ({ key, sessionId = 0 }) => [lockOf(key).id, sessionId],
  filter: heldBySession,
  lock: heldBySession,
}

export const sessionRunner = (session: Executor): StatementRunner => ({
  async run(sql, given = []) {
    const { text, values } = withValues(sql, given)
    const { rows } = await session.query({ text, values }, TABLE_STALL_MS)
    return rows.map(([json = '']) => JSON.parse(json))
  },
})

export function sessionRecords(session: Executor, schema: string): RecordTable {
  const tables = new Tables(sessionRunner(session), schema, RECORD_TABLES)
  return new PostgresRecords(tables, SESSION_OWNERSHIP)
}
