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
/** MySQL has already waited for the lock for as long as the application allows, so the guard does not retry. */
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
  // A deferred trigger's RAISE can give any SQLSTATE, even one in `POSTGRES_UNCONFIRMED`. It is still a refusal,
  // because no function runs after its transaction has committed.
  if (routine === 'exec_stmt_raise') return true
  // `code` is an SQLSTATE only if the error comes from the server. It could also be EPIPE, or Prisma's P1017.
  const isFromServer = severity !== undefined || /^(?!P[1-9]).*\d/.test(String(code))
  const state = String(originalCode ?? sqlState ?? (isFromServer ? code : ''))
  return /^[0-9A-Z]{5}$/.test(state) && !POSTGRES_UNCONFIRMED.test(state)
}

/** Whether the server has refused a statement. After any other error, the statement may have succeeded. */
export function isRejection(dialect: SqlDialect, error: unknown): boolean {
  if (dialect === 'postgres') return layersOf(error).some(isPostgresRejection)
  // MySQL's errors have four digits. The `errno` of a system error in Node.js is negative, and does not match.
  return hasState(error, /^\d{4}$/) && !hasState(error, MYSQL_UNCONFIRMED)
}

/**
 * Whether the error of a PostgreSQL statement outside a transaction proves that the statement has changed nothing. That
 * is so if the server has refused it, or could not be reached.
 */
export const hasHadNoEffect = (error: unknown): boolean =>
  isRejection('postgres', error) || hasState(error, /^(?:ECONNREFUSED|ENOTFOUND|P1001)$/)

/**
 * The errors with which MySQL refuses a COMMIT: a conflict on Galera or in Group Replication, a lock timeout, and the
 * end of an idle connection.
 */
const MYSQL_REFUSED_COMMIT = /^(?:1213|1020|3101|1205|4031)$/

/**
 * Whether the error of a COMMIT shows that nothing was committed. PostgreSQL runs deferred triggers then, which can
 * fail in any way. MySQL has none, and its replication can fail after the commit, so only its known refusals count.
 */
export const isRefusedCommit = (dialect: SqlDialect, error: unknown): boolean =>
  dialect === 'postgres' ? isRejection(dialect, error) : hasState(error, MYSQL_REFUSED_COMMIT) || isReadOnlyError(error)

/**
 * Whether a failed COMMIT may have been refused, so that it is worth asking the server for the transaction's status.
 * Prisma drops the field `routine`, which identifies a trigger's RAISE, so any error of severity ERROR counts too.
 */
export const mayBeRefusedCommit = (dialect: SqlDialect, error: unknown): boolean =>
  isRefusedCommit(dialect, error) || layersOf(error).some(({ severity }) => severity === 'ERROR')

/** The codes and messages that report a connection which the server or a pooler has closed. */
const CLOSED = /^(?:08...|57P0[125]|25P03|ECONNRESET|EPIPE|PROTOCOL_CONNECTION_LOST)$/
const CLOSED_MESSAGE =
  /terminated unexpectedly|connection closed|closed state|not queryable|no longer usable|already released/

/** Whether the connection was closed. An ORM's pool can hand out a closed one before the driver has noticed. */
export const isClosedConnection = (error: unknown): boolean =>
  hasState(error, CLOSED) || withCauses(error).some((each) => CLOSED_MESSAGE.test(errorMessage(each)))

/**
 * Returns the error to report for a failed callback. An error about a closed connection could come from any connection
 * that the callback uses, so this tests the transaction's own. If that is closed, the new error mentions `idleMs`.
 */
export async function explainFailure(error: unknown, query: (sql: string) => Promise<unknown>): Promise<unknown> {
  const isLost = isClosedConnection(error) && (await query("SELECT '' AS value").then(() => false, isClosedConnection))
  return isLost ? connectionLostError(error, false) : error
}
