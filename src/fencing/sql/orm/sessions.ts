/** The statements that a guard sends in an ORM's transaction, on each kind of database. */
import { errorMessage } from '../../../util/error-message.js'
import { unknownOutcomeError, wrapDriverError } from '../errors.js'
import { TRANSACTION_START } from '../fence-table.js'
import { inlineMysql, inlinePostgres } from '../inline.js'
import { extractRows } from '../results.js'
import type { Statement } from '../statement.js'
import { hasState, isRefusedCommit } from './errors.js'

/** Sends a statement that has no parameters. */
export type Query = (sql: string) => Promise<unknown>

/** Serves one transaction. */
export interface OrmSession {
  /** Runs a statement. The first one also sets the idle timeout. */
  run(statement: Statement): Promise<unknown>
  /** Throws unless the transaction that `run` has used is still open, and can commit. */
  verify(): Promise<void>
  /** Commits and restores, if the idle timeout would otherwise not last until the ORM's own commit. */
  commit?(): Promise<void>
  /** Tells after a failed statement whether the transaction is still open. Never rejects. */
  isInTransaction?(): Promise<boolean>
  /** Asks what has become of the transaction that `verify` has seen, if any. `query` runs outside it. */
  status?(query: Query): Promise<unknown>
  /** Undoes the changes to the connection. Never rejects. */
  restore?(): Promise<void>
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

export function postgresSession(query: Query, idleMs: number): OrmSession {
  const idle = `set_config('idle_in_transaction_session_timeout', '${idleMs}', true) AS idle`
  /** All rows arrive in one column, because Prisma 8 must know a result's columns in advance. */
  async function rowsOf(sql: string): Promise<readonly Record<string, unknown>[]> {
    const [row] = extractRows(await query(`WITH r AS (${sql}) SELECT json_agg(r)::text AS value, ${idle} FROM r`))
    // A plugin may have parsed the JSON.
    return (typeof row?.value === 'string' ? JSON.parse(row.value) : row?.value) ?? []
  }
  let began: unknown
  let id: unknown
  return {
    async run(statement) {
      const returning = /^(?:DELETE|UPDATE)/.test(statement.sql) ? ' RETURNING 1' : ''
      const rows = await rowsOf(inlinePostgres(statement) + returning)
      began ??= rows[0]?.began
      return rows
    },
    // In a transaction that has failed, COMMIT rolls back without an error, and most ORMs report a success.
    async verify() {
      const [row] = await rowsOf(`SELECT ${TRANSACTION_START.strings[0]}, txid_current()::text AS id`).catch(
        (cause: unknown) => {
          throw notCommittedError(cause)
        },
      )
      if (began === undefined || row?.began !== began) throw endedError()
      id = row.id
    },
    async status(queryAlone) {
      if (id === undefined) return undefined
      const result = await queryAlone(`SELECT txid_status(${BigInt(String(id))}) AS value`).catch((cause: unknown) => {
        throw unknownOutcomeError(cause)
      })
      return extractRows(result)[0]?.value ?? 'unknown'
    },
  }
}

/** The variable is set until the guard restores the timeout. An ORM may end a transaction before it can. */
const OWN_TIMEOUT = 'CAST(COALESCE(@holdfast_orm_wait, @@SESSION.wait_timeout) AS UNSIGNED)'
const OWN_AUTOCOMMIT = 'SESSION autocommit = @holdfast_autocommit'

const configureSession = (idleMs: number): string =>
  `SET @holdfast_orm_wait = ${OWN_TIMEOUT}, @holdfast_autocommit = @@SESSION.autocommit, ` +
  `SESSION wait_timeout = ${Math.ceil(idleMs / 1000)}`
const restoreSession = (...more: string[]): string =>
  [`SET SESSION wait_timeout = ${OWN_TIMEOUT}, @holdfast_orm_wait = NULL`, ...more].join(', ')

export function mysqlSession(query: Query, idleMs: number, hasCallback: boolean): OrmSession {
  let isConfigured = false
  let hasSentCommit = false
  async function begin(): Promise<void> {
    await query(configureSession(idleMs))
    isConfigured = true
    if (!hasCallback) return
    await query('SAVEPOINT holdfast').catch((cause: unknown) => {
      if (!hasState(cause, /^1295$/)) throw cause
      throw new Error(
        'MySQL cannot prepare SAVEPOINT, which the guard needs. With Prisma, pass { useTextProtocol: true } as the ' +
          'second argument of PrismaMariaDb',
        { cause },
      )
    })
  }
  return {
    async run(statement) {
      if (!isConfigured) await begin()
      return query(inlineMysql(statement))
    },
    async verify() {
      await query('RELEASE SAVEPOINT holdfast').catch((cause: unknown) => {
        const isGone = /SAVEPOINT holdfast does not exist/.test(errorMessage(cause))
        throw isGone ? Object.assign(endedError(), { cause }) : notCommittedError(cause)
      })
    },
    // Outside a transaction, a savepoint ends with its own statement.
    isInTransaction: () =>
      query('SAVEPOINT holdfast_probe')
        .then(() => query('RELEASE SAVEPOINT holdfast_probe'))
        .then(
          () => true,
          () => false,
        ),
    async commit() {
      hasSentCommit = true
      // Turning autocommit on commits the open transaction. The ORM's own COMMIT follows in any case.
      const sql = restoreSession('SESSION autocommit = 0, SESSION autocommit = 1 /* COMMIT */', OWN_AUTOCOMMIT)
      await query(sql).catch((cause: unknown) => {
        throw isRefusedCommit(cause) ? cause : unknownOutcomeError(cause)
      })
      isConfigured = false
    },
    async restore() {
      if (!isConfigured) return
      isConfigured = false
      // A commit that fails can leave autocommit off. The rollback ensures that turning it on commits nothing.
      const restoring = hasSentCommit
        ? query('ROLLBACK').then(() => query(restoreSession(OWN_AUTOCOMMIT)))
        : query(restoreSession())
      await restoring.catch(() => {})
    },
  }
}
