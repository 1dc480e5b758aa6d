/** Builds the statements that permission errors recommend. */
import type { QueryResult } from '../sql-session/driver.js'
import { formatGrant, quoteIdentifier } from './privileges.js'

export const RECORDS = 'holdfast_lease_records'
export const CREATE_RECORD_TABLE =
  `CREATE TABLE IF NOT EXISTS ${RECORDS} (id BINARY(32) NOT NULL PRIMARY KEY, value BLOB NOT NULL, ` +
  'expires_at BIGINT NOT NULL, KEY expiry (expires_at)) ENGINE = InnoDB'
export const READ_WRITE = 'SELECT, INSERT, UPDATE, DELETE'

/**
 * Always includes the record table, so that jobs need no second request to the administrator. `grants` has the
 * privileges for each table, and `grantee` is the result of `SELECT_GRANTEE`.
 */
export function describeSetup(
  creations: readonly string[],
  grants: Readonly<Record<string, string>>,
  grantee: QueryResult['rows'],
): string {
  const statements = [`USE ${quoteIdentifier(grantee[0]?.[0] ?? '')}`, ...creations, CREATE_RECORD_TABLE]
  const granted = Object.entries({ ...grants, [RECORDS]: grants[RECORDS] ?? READ_WRITE }).map(([table, privileges]) =>
    formatGrant(privileges, table, grantee),
  )
  return `Ask an administrator to run: ${statements.join('; ')}; ${granted.join(' ')}`
}
