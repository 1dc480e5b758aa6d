/** Reads the server's error out of an ORM's. Each ORM wraps it in its own way. */
import { errorMessage } from '../../util/error-message.js'
import { connectionLostError, withCauses } from './errors.js'
import type { ErrorKind } from './transaction.js'

// These are SQLSTATEs, and the numbers of MySQL's errors, because Prisma reports only those.
const MISSING_TABLE = /^(?:42P01|42S02|1146)$/
/** A serialization failure (1020 on MariaDB), a deadlock, and the duplicate errors of concurrent CREATE TABLE. */
const CONFLICT = /^(?:40001|1020|ER_CHECKREAD|40P01|1213|42P07|42710|23505)$/
/** A deferred constraint or trigger, a joined call's cursor, or a conflict. Other failures can follow a commit. */
const REFUSED_COMMIT = /^(?:23...|P0...|22P02|40001|40P01|1213)$/

/** The depth is limited in case of a cycle. */
export function hasState(error: unknown, pattern: RegExp, depth = 6): boolean {
  if (typeof error !== 'object' || error === null || depth === 0) return false
  const { code, sqlState, originalCode, cause, original, driverError, meta, driverAdapterError } = Object(error)
  return (
    [code, sqlState, originalCode].some((each) => typeof each === 'string' && pattern.test(each)) ||
    [cause, original, driverError, meta, driverAdapterError].some((each) => hasState(each, pattern, depth - 1))
  )
}

export const classifyError = (error: unknown): ErrorKind =>
  hasState(error, MISSING_TABLE) ? 'missing-table' : hasState(error, CONFLICT) ? 'conflict' : null

/** Whether PostgreSQL has refused a statement that another role, access mode or setting could allow. */
export const isDenied = (error: unknown): boolean =>
  hasState(error, /^(?:22...|23...|25006|42...|P0...)$/) && classifyError(error) === null

/**
 * A failure to connect, or an SQLSTATE other than those of a broken connection, a shutdown and an internal failure.
 * Prisma's own codes, from P1000 upwards, only look like SQLSTATEs.
 */
const NOT_COMMITTED = /^(?:ECONNREFUSED|ENOTFOUND|P1001|(?!08|57P|58|XX|40003|P[1-9])(?=.*\d)[0-9A-Z]{5})$/

/** Whether a statement that PostgreSQL would have committed by itself is known to have changed nothing. */
export const hasHadNoEffect = (error: unknown): boolean => hasState(error, NOT_COMMITTED)

export const isRefusedCommit = (error: unknown): boolean => hasState(error, REFUSED_COMMIT)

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
