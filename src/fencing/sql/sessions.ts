/** The statements that a guard sends in an ORM's transaction, on each kind of database. */
import { systemEnvironment } from '../../runtime/environment.js'
import { errorMessage } from '../../util/error-message.js'
import { hasState, isRefusedCommit } from './classify.js'
import { forbidCommit, OWN_CURSOR } from './early-commit.js'
import { unknownOutcomeError, withCauses, wrapDriverError } from './errors.js'
import type { Tap } from './orm/taps.js'
import { extractRows } from './results.js'
import { type Fragment, type Statement, sql, text, toStatement } from './statement.js'

/** Sends a statement. Its parameters are written into the text if passing them could cost an extra round trip. */
export type Query = (statement: Statement | string) => Promise<unknown>

/** Serves one transaction. */
export interface OrmSession {
  /** On PostgreSQL, the transaction's ID, once `run` has been called. */
  readonly id?: string | undefined
  /** Runs a statement. The first one also sets the idle timeout. */
  run(statement: Statement): Promise<unknown>
  /**
   * Runs before the callback of `once()`, so that a COMMIT in the callback cannot record the work as done. On
   * PostgreSQL, it forbids a commit. On MySQL, it keeps `finish`, which `verify` sends to finish the marker.
   */
  protect(finish: Statement | undefined): Promise<void> | void
  /** Throws unless the transaction that `run` has used is still open, and can commit. */
  verify(): Promise<void>
  /**
   * Only on MySQL, where the guard commits before the ORM does. It must restore the idle timeout before the ORM commits
   * and releases the connection, and the transaction would be without a timeout in between.
   */
  commit?(): Promise<void>
  /** Tells after a failed statement whether the transaction is still open. Never rejects. */
  isInTransaction?(): Promise<boolean>
  /** Asks what has become of the transaction that `run` has used, if any. `query` runs outside it. */
  status?(query: Query): Promise<unknown>
  /** Undoes the changes to the connection. Rejects only if that shows that the server has aborted the transaction. */
  restore(): Promise<void>
}

export const endedError = (): Error =>
  new Error(
    'the transaction was ended early by a deadlock, or by DDL, COMMIT or ROLLBACK in the callback: ' +
      'earlier statements may have been committed, and later ones were not guarded',
  )

const notCommittedError = (cause: unknown): Error =>
  wrapDriverError(
    `the write was not committed: ${errorMessage(cause)}. This can happen if the callback has caught the error of a ` +
      'statement or has ended the transaction, and if the connection is lost, as after idleMs',
    cause,
  )

export const isSavepointGone = (error: unknown): boolean =>
  withCauses(error).some((each) => /SAVEPOINT holdfast\w* does not exist/.test(errorMessage(each)))

/** Ends a savepoint or a cursor, which fails unless its transaction is still open and can commit. */
export const release = (query: Query, statement: Statement | string): Promise<unknown> =>
  query(statement).catch((cause: unknown) => {
    if (hasState(cause, /^34000$/))
      throw new Error('the write was not committed, because its callback has sent COMMIT, ROLLBACK or CLOSE ALL', {
        cause,
      })
    throw isSavepointGone(cause) ? Object.assign(endedError(), { cause }) : notCommittedError(cause)
  })

interface PostgresOptions {
  /** Starts a tap. Returns nothing if the adapter cannot see every statement of the callback. */
  startTap?(): Promise<Tap | undefined> | Tap | undefined
  /**
   * The cursor of a bracket. If other code rolls the transaction back, the guard's next statement would commit by
   * itself. Each statement is therefore written so that it fails unless this cursor is still open.
   */
  readonly requiredCursor?: string
}

export function postgresSession(query: Query, idleMs: number, options: PostgresOptions = {}): OrmSession {
  const { startTap, requiredCursor } = options
  // Without the cursor, this column divides by zero.
  const cursorCheck = `, 1 / (SELECT count(*)::int FROM pg_cursors WHERE name = '${requiredCursor}') AS open`
  const idle = text(
    `set_config('idle_in_transaction_session_timeout', '${idleMs}', true) AS idle${requiredCursor ? cursorCheck : ''}`,
  )
  /**
   * Runs `inner`, sets the idle timeout and reads the transaction's ID, all in one statement. The ID and the rows come
   * back as JSON in one column, because Prisma 8 must know a result's columns in advance.
   */
  async function select(inner: Fragment): Promise<{ readonly id?: string; readonly rows?: readonly unknown[] | null }> {
    const value = text("json_build_object('id', txid_current()::text, 'rows', json_agg(r))::text AS value")
    const [row] = extractRows(
      await query(toStatement('postgres', sql`WITH r AS (${inner}) SELECT ${value}, ${idle} FROM r`)),
    )
    // A plugin of the ORM may already have parsed the JSON.
    return (typeof row?.value === 'string' ? JSON.parse(row.value) : row?.value) ?? {}
  }
  const { clock } = systemEnvironment()
  const earliestTimeout = clock.now() + idleMs
  let id: string | undefined
  let tap: Tap | undefined
  let hasCursor = false
  return {
    get id() {
      return id
    },
    async run(statement) {
      const returning = text(/^(?:DELETE|UPDATE)/.test(statement.sql) ? ' RETURNING 1' : '')
      const result = await select(
        sql`${sql(statement.strings as TemplateStringsArray, ...statement.params)}${returning}`,
      )
      id ??= result.id
      return result.rows ?? []
    },
    async protect() {
      tap = await startTap?.()
      hasCursor = !tap
      if (hasCursor) await query(forbidCommit(OWN_CURSOR))
    },
    // In a transaction that has failed, COMMIT rolls back without an error, and most ORMs report a success.
    async verify() {
      await tap?.remove()
      // If the tap has seen nothing suspicious, the round trip below can be saved. That is not so once the idle timeout
      // may have closed the connection unnoticed, because a COMMIT would then fail with an unknown outcome.
      if (tap?.isIntact() && clock.now() < earliestTimeout) return
      if (!hasCursor) {
        const cursors = tap ? `FROM pg_cursors WHERE name = '${OWN_CURSOR}'` : 'WHERE false'
        const result = await select(text(`SELECT 1 ${cursors}`)).catch((cause: unknown) => {
          throw notCommittedError(cause)
        })
        if (id === undefined || result.id !== id) throw endedError()
        hasCursor = Boolean(result.rows)
      }
      if (hasCursor) await release(query, `CLOSE ${OWN_CURSOR}`)
    },
    async status(queryAlone) {
      if (id === undefined) return undefined
      const ask = toStatement('postgres', sql`SELECT txid_status(CAST(CAST(${id} AS TEXT) AS BIGINT)) AS value`)
      const result = await queryAlone(ask).catch((cause: unknown) => {
        throw unknownOutcomeError(cause)
      })
      return extractRows(result)[0]?.value ?? 'unknown'
    },
    async restore() {
      const removing = tap?.remove()
      // The Sequelize adapter calls `restore()` just before a rollback. The removed tap does not see that rollback, so
      // `verify()` must not rely on it.
      tap = undefined
      // Wait for the tap's own statement. A client without a query queue would refuse the ORM's ROLLBACK meanwhile.
      await removing
    },
  }
}

/**
 * The connection's original `wait_timeout`. If an ORM has ended an earlier transaction before the guard could restore
 * the setting, the original value is still in the variable, and the session's value is the guard's.
 */
const OWN_TIMEOUT = 'CAST(COALESCE(@holdfast_orm_wait, @@SESSION.wait_timeout) AS UNSIGNED)'

const DEADLOCK = /^(?:40001|1213)$/

const configureSession = (idleMs: number): string =>
  `SET @holdfast_orm_wait = ${OWN_TIMEOUT}, SESSION wait_timeout = ${Math.ceil(idleMs / 1000)}`
const restoreSession = (): string => `SET SESSION wait_timeout = ${OWN_TIMEOUT}, @holdfast_orm_wait = NULL`

/** Adds the remedy to the error of a SAVEPOINT that the client has tried to prepare. */
export const explainMysqlSavepoint = (cause: unknown): unknown =>
  hasState(cause, /^1295$/)
    ? new Error(
        'MySQL cannot prepare SAVEPOINT, which the guard needs. With Prisma, pass { useTextProtocol: true } as the ' +
          'second argument of PrismaMariaDb',
        { cause },
      )
    : cause

export function mysqlSession(query: Query, idleMs: number, hasCallback: boolean): OrmSession {
  let isConfigured = false
  let last: Statement | undefined
  let hasSentCommit = false
  let isAborted = false
  async function begin(): Promise<void> {
    await query(configureSession(idleMs))
    isConfigured = true
    if (!hasCallback) return
    await query('SAVEPOINT holdfast').catch((cause: unknown) => {
      throw explainMysqlSavepoint(cause)
    })
  }
  return {
    async run(statement) {
      if (!isConfigured) await begin()
      return query(statement)
    },
    protect(finish) {
      last = finish
    },
    async verify() {
      await release(query, 'RELEASE SAVEPOINT holdfast')
      if (last) await release(query, last)
    },
    // Outside a transaction, a savepoint is gone as soon as its statement ends, so the RELEASE fails.
    isInTransaction: () =>
      query('SAVEPOINT holdfast_probe')
        .then(() => query('RELEASE SAVEPOINT holdfast_probe'))
        .then(
          () => true,
          () => false,
        ),
    // The ORM's own COMMIT follows in any case, and finds nothing to do.
    async commit() {
      hasSentCommit = true
      await query('COMMIT').catch((cause: unknown) => {
        throw isRefusedCommit('mysql', cause) ? cause : unknownOutcomeError(cause)
      })
    },
    status: async () => (isAborted ? 'aborted' : undefined),
    async restore() {
      if (!isConfigured) return
      isConfigured = false
      await query(restoreSession()).catch(async (error: unknown) => {
        if (!hasState(error, DEADLOCK)) return
        // When Galera aborts a transaction, it reports a deadlock only to the next statement, which was this one.
        // Repeat the statement, and throw if the commit is still to come, because the ORM's COMMIT would report a
        // success.
        await query(restoreSession()).catch(() => {})
        isAborted = !hasSentCommit
        if (isAborted) throw error
      })
    },
  }
}
