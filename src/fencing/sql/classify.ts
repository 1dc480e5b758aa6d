/** Tells what an error of PostgreSQL or MySQL means, whether it comes from a driver or an ORM has wrapped it. */
import { errorMessage } from '../../util/error-message.js'
import { connectionLostError, withCauses } from './errors.js'
import type { SqlDialect } from './statement.js'

/** Lists an error and those that it wraps. Each ORM wraps in its own way. The depth is limited in case of a cycle. */
function layersOf(error: unknown, depth = 8): Record<string, unknown>[] {
  if (typeof error !== 'object' || error === null || depth === 0) return []
  const { cause, original, driverError, meta, driverAdapterError } = Object(error)
  const inner = new Set([cause, original, driverError, meta, driverAdapterError])
  return [Object(error), ...[...inner].flatMap((each) => layersOf(each, depth - 1))]
}

/** Matches an SQLSTATE, the number or name of a MySQL error, or the code of a system error. */
export const hasState = (error: unknown, pattern: RegExp): boolean =>
  layersOf(error).some(({ code, sqlState, originalCode, errno }) =>
    [code, sqlState, originalCode, errno && String(errno)].some(
      (each) => typeof each === 'string' && pattern.test(each),
    ),
  )

// https://www.postgresql.org/docs/15/errcodes-appendix.html
// https://dev.mysql.com/doc/mysql-errors/8.0/en/server-error-reference.html
const MISSING_TABLE = /^(?:42P01|42S02|1146)$/
/** A serialization failure (1020 on MariaDB), a deadlock, and the duplicate errors of concurrent CREATE TABLE. */
const CONFLICT = /^(?:40001|1020|ER_CHECKREAD|40P01|1213|42P07|42710|23505)$/
/** MySQL has already waited for as long as the application allows, so this is never repeated. */
const LOCK_TIMEOUT = /^1205$/
/** A read-only transaction on either server, MySQL's `read_only`, and InnoDB's read-only mode. */
const READ_ONLY = /^(?:25006|1792|1290|1836)$/

/** Recognises a missing fence table, and a conflict between transactions that a retry can cure. */
export function classifyError(error: unknown): 'missing-table' | 'conflict' | null {
  if (hasState(error, MISSING_TABLE)) return 'missing-table'
  return hasState(error, CONFLICT) && !hasState(error, LOCK_TIMEOUT) ? 'conflict' : null
}

export const isReadOnlyError = (error: unknown): boolean => hasState(error, READ_ONLY)

/** Whether PostgreSQL has refused a statement that another role, access mode or setting could allow. */
export const isDenied = (error: unknown): boolean =>
  hasState(error, /^(?:22...|23...|25006|42...|P0...)$/) && classifyError(error) === null

/** A broken connection, a shutdown and an internal failure, which PostgreSQL can report after a successful commit. */
const POSTGRES_UNCONFIRMED = /^(?:08|57P|58|XX|40003)/
/** On MySQL, these are a shutdown, a failure during the commit, a killed statement, and a proxy's lost connection. */
const MYSQL_UNCONFIRMED = /^(?:1053|1180|1317|1927|2\d{3})$/

function isPostgresRejection({ code, sqlState, originalCode, severity, routine }: Record<string, unknown>): boolean {
  // RAISE can give any SQLSTATE, but no function runs once its transaction has committed.
  if (routine === 'exec_stmt_raise') return true
  // Only the server's errors have a severity. Without one, `code` can also be EPIPE, or Prisma's P1017.
  const isFromServer = severity !== undefined || /^(?!P[1-9]).*\d/.test(String(code))
  const state = String(originalCode ?? sqlState ?? (isFromServer ? code : ''))
  return /^[0-9A-Z]{5}$/.test(state) && !POSTGRES_UNCONFIRMED.test(state)
}

/** Whether the server has refused a statement. After any other error, the statement may have succeeded. */
export function isRejection(dialect: SqlDialect, error: unknown): boolean {
  if (dialect === 'postgres') return layersOf(error).some(isPostgresRejection)
  // Node.js reports system errors with a negative number.
  return hasState(error, /^\d{4}$/) && !hasState(error, MYSQL_UNCONFIRMED)
}

/** Whether a statement that PostgreSQL would have committed by itself is known to have changed nothing. */
export const hasHadNoEffect = (error: unknown): boolean =>
  isRejection('postgres', error) || hasState(error, /^(?:ECONNREFUSED|ENOTFOUND|P1001)$/)

/** A conflict on Galera or in Group Replication, a lock that was not granted, and the end of an idle connection. */
const MYSQL_REFUSED_COMMIT = /^(?:1213|1020|3101|1205|4031)$/

/**
 * Whether the error of a COMMIT shows that nothing was committed. PostgreSQL runs deferred triggers then, which can
 * fail in any way. MySQL has none, and its replication can fail after the commit, so only its known refusals count.
 */
export const isRefusedCommit = (dialect: SqlDialect, error: unknown): boolean =>
  dialect === 'postgres' ? isRejection(dialect, error) : hasState(error, MYSQL_REFUSED_COMMIT) || isReadOnlyError(error)

/** Whether to ask the server about a failed commit. Prisma drops the field that shows a RAISE, but keeps `severity`. */
export const mayBeRefusedCommit = (dialect: SqlDialect, error: unknown): boolean =>
  isRefusedCommit(dialect, error) || layersOf(error).some(({ severity }) => severity === 'ERROR')

/** The codes and messages that report a connection which the server or a pooler has closed. */
const CLOSED = /^(?:08...|57P0[125]|25P03|ECONNRESET|EPIPE|PROTOCOL_CONNECTION_LOST)$/
const CLOSED_MESSAGE =
  /terminated unexpectedly|connection closed|closed state|not queryable|no longer usable|already released/

/** An ORM can return such a connection to its pool, and hand it out again before the driver has noticed. */
export const isClosedConnection = (error: unknown): boolean =>
  hasState(error, CLOSED) || withCauses(error).some((each) => CLOSED_MESSAGE.test(errorMessage(each)))

/** Names `idleMs` if the transaction has lost its connection. The callback's error could also concern another one. */
export async function explainFailure(error: unknown, query: (sql: string) => Promise<unknown>): Promise<unknown> {
  const isLost = isClosedConnection(error) && (await query("SELECT '' AS value").then(() => false, isClosedConnection))
  return isLost ? connectionLostError(error, false) : error
}
