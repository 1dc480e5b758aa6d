/** Reads the server's error out of an ORM's. Each ORM wraps it in its own way. */
import { errorMessage } from '../../../util/error-message.js'
import { connectionLostError, withCauses } from '../errors.js'
import type { ErrorKind } from '../transaction.js'

// These are SQLSTATEs, and the numbers of MySQL's errors, because Prisma reports only those.
const MISSING_TABLE = /^(?:42P01|42S02|1146)$/
/** A serialization failure, a deadlock, and the three duplicate errors that concurrent CREATE TABLE can cause. */
const CONFLICT = /^(?:40001|40P01|1213|42P07|42710|23505)$/
/** A deferred constraint or trigger, or a conflict. Any other failure can follow a successful commit. */
const REFUSED_COMMIT = /^(?:23...|P0...|40001|40P01|1213)$/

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

/** Whether PostgreSQL has refused a statement for lack of a privilege. */
export const isDenied = (error: unknown): boolean => hasState(error, /^42501$/)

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
