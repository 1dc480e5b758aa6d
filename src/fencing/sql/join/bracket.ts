/** Encloses a guarded call in a transaction that the guard has not opened, and notices if that transaction ends. */
import { assertNotLost } from '../../ended.js'
import { hasState } from '../classify.js'
import { forbidCommit } from '../early-commit.js'
import { wrapDriverError } from '../errors.js'
import type { FenceTable } from '../fence-table.js'
import {
  explainMysqlSavepoint,
  isSavepointGone,
  type OrmSession,
  postgresSession,
  type Query,
  release,
} from '../sessions.js'
import type { Run, Statement } from '../statement.js'
import { type Call, watchOf } from '../transaction.js'
import { inTurn } from './turns.js'

/** A transaction that the application or its library has opened. */
export interface Borrowed<Client> {
  readonly transaction: Client
  readonly query: Query
  /** If `transaction` is a proxy or manager that serves many transactions, returns the one that it now stands for. */
  identity?(): object | undefined
  /** Writes the changes that the ORM has so far kept in memory, as MikroORM does. */
  flush?(): Promise<void> | undefined
}

/** An open bracket. It is a cursor that forbids a commit on PostgreSQL, and a savepoint on MySQL. */
export interface Bracket {
  readonly name: string
  /**
   * The session, which sets the idle timeout. MySQL has none here, because its timeout applies to the whole connection,
   * and would remain after the application's transaction.
   */
  readonly session: OrmSession | undefined
  /** Sends a statement of the guard's own. */
  send(statement: Statement): Promise<unknown>
  /** Like `send`, for a statement that uses the fence table. */
  readonly run: Run
  /** Rejects if the transaction has ended. Call it only on MySQL, where the bracket is a savepoint. */
  assertOpen(): Promise<void>
  /** Ends the call. Rejects if the transaction has ended or failed, or if a lease is lost. */
  close(call: Call): Promise<void>
}

interface Settings {
  readonly table: FenceTable
  readonly idleMs: number
  /** Creates the error for a client that is in no transaction. */
  outsideError(cause: unknown): Error
}

/**
 * The guard's statements on PostgreSQL divide by zero if the bracket's cursor is gone, which happens when other code
 * has ended the transaction. See `requiredCursor` in `sessions.ts`.
 */
const DIVISION_BY_ZERO = /^22012$/
/** MySQL refuses a table that is newer than the transaction's snapshot. */
const TABLE_IS_NEWER = /^(?:1412|ER_TABLE_DEF_CHANGED)$/

function explain(error: unknown, { table, outsideError }: Settings): unknown {
  if (table.dialect === 'postgres') return hasState(error, DIVISION_BY_ZERO) ? outsideError(error) : error
  if (!hasState(error, TABLE_IS_NEWER)) return error
  const message =
    `the fence table ${table.tableName.table} was created after this transaction's first read, so MySQL cannot use ` +
    'it here. Roll back and try again. To prevent this, create the table in a migration'
  return wrapDriverError(message, error)
}

/** Opens a bracket after the transaction's earlier calls have ended. If `work` fails, the bracket stays open. */
export function inBracket<T>(
  borrowed: Borrowed<unknown>,
  settings: Settings,
  work: (bracket: Bracket) => Promise<T>,
): Promise<T> {
  const { transaction, query } = borrowed
  const { table, idleMs, outsideError } = settings
  const isMysql = table.dialect === 'mysql'
  const watch = watchOf(table)
  // A framework may pass a proxy for whichever transaction is current. Its valueOf() returns the real transaction.
  const identity: object = borrowed.identity?.() ?? Object(transaction).valueOf?.() ?? transaction
  return inTurn(identity, async (name) => {
    const savepoint = `SAVEPOINT ${name}`
    const session = isMysql ? undefined : postgresSession(query, idleMs, { requiredCursor: name })
    const send = (statement: Statement) =>
      (session?.run ?? query)(statement).catch((error: unknown) => Promise.reject(explain(error, settings)))
    const run: Run = (statement) => watch.observe(`${table.dialect}Guard`, statement.sql, send(statement))
    async function close({ claims }: Call): Promise<void> {
      for (const { lease } of claims) assertNotLost(lease)
      await release(query, isMysql ? `RELEASE ${savepoint}` : `CLOSE ${name}`)
    }
    const mark = (statement: string) =>
      query(statement).catch((error: unknown) => {
        throw hasState(error, /^22P02$/) || isSavepointGone(error) ? outsideError(error) : explainMysqlSavepoint(error)
      })
    async function assertOpen(): Promise<void> {
      for (const statement of [`RELEASE ${savepoint}`, savepoint]) await mark(statement)
    }
    // This fails if the client is in no transaction. PostgreSQL then commits the DECLARE at once, which evaluates the
    // cursor. MySQL drops the savepoint at once, which `assertOpen()` notices.
    await mark(isMysql ? savepoint : forbidCommit(name))
    if (isMysql) await assertOpen()
    return work({ name, session, send, run, assertOpen, close })
  })
}
