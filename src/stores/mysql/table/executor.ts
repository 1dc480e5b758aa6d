/** Runs the table store's statements: retries deadlocks, explains errors and detects open transactions. */

import { StoreError, StoreUnsafeError } from '../../../errors.js'
import type { Clock } from '../../../runtime/environment.js'
import { pauseAfterConflict } from '../../shared/conflict-retry.js'
import { APPLY_SCHEMA } from '../../shared/migration.js'
import type { Query } from '../../sql-table/client.js'
import { markWrongServer } from '../../sql-table/dialect.js'
import { describeError, ERRNO, serverErrno, TIDB_ERRNO } from '../errors.js'
import { SELECT_GRANTEE } from '../privileges.js'
import { describeSetup, READ_WRITE } from '../setup.js'
import type { TableReply } from './client.js'
import { isLockWait, type NoWaitSyntax, noWaitSyntaxOf, type Statement, textOf } from './lock-waits.js'
import { CREATE_TABLES, LEASES, PRUNED } from './statements.js'

/** A deadlock, MariaDB's snapshot conflict, and TiDB's write and schema conflicts. The statement was rolled back. */
const CONFLICTS = [
  ERRNO.deadlock,
  ERRNO.recordChanged,
  TIDB_ERRNO.selectForUpdateConflict,
  TIDB_ERRNO.retryableCommit,
  TIDB_ERRNO.schemaChanged,
  TIDB_ERRNO.writeConflict,
]
const READ_ONLY = [ERRNO.optionPreventsStatement, ERRNO.readOnlyTransaction, ERRNO.readOnlyMode]
const DENIED = [ERRNO.tableAccessDenied, ERRNO.columnAccessDenied]
/** How MySQL, TiDB, Vitess and prepared statements reject a statement that they do not support. */
export const UNSUPPORTED = [
  ERRNO.parseError,
  ERRNO.unknownError,
  ERRNO.notSupportedYet,
  ERRNO.unsupportedPreparedStatement,
  TIDB_ERRNO.unsupportedType,
]
/** How long a statement is repeated while rows are locked, which is usually for the commit of another client. */
const LOCK_RETRY_MS = 150
const STATUS = { inTransaction: 1, autocommit: 2 }

export const isMissingTable = (error: unknown): boolean => serverErrno(error) === ERRNO.noSuchTable

export const isDenied = (error: unknown): boolean => DENIED.includes(serverErrno(error))

export function emptyIfMissing(error: unknown): never[] {
  if (isMissingTable(error)) return []
  throw error
}

/** What the tasks of one store have learnt about the server and the client. */
export interface KnownServer {
  readonly isPool: boolean
  version?: string
  syntax?: NoWaitSyntax
  countsRows?: boolean
  /** How long the latest successful read took. */
  roundTripMs?: number
}

export class TableExecutor {
  readonly location: string
  readonly #query: Query<TableReply>
  readonly #clock: Clock
  readonly #server: KnownServer

  constructor(query: Query<TableReply>, location: string, clock: Clock, server: KnownServer) {
    this.#query = query
    this.location = location
    this.#clock = clock
    this.#server = server
  }

  /** Whether the server is MySQL 8 or a recent MariaDB, and `write` returns the number of rows. */
  get canCount(): boolean {
    const { countsRows = false, syntax = 'none' } = this.#server
    return countsRows && syntax !== 'none'
  }

  /** Whether only insertions cannot limit their wait for a lock. */
  get canInsertionsHang(): boolean {
    return this.#server.syntax === 'mysql'
  }

  get roundTripMs(): number {
    return this.#server.roundTripMs ?? 0
  }

  get canSkipLocked(): boolean {
    const { version = '', syntax } = this.#server
    return syntax === 'mysql' || (syntax === 'mariadb' && !/^10\.[3-5]\./.test(version))
  }

  setVersion(version: string): void {
    if (version !== this.#server.version) Object.assign(this.#server, { version, syntax: noWaitSyntaxOf(version) })
  }

  async select(statement: Statement | string): Promise<TableReply['rows']> {
    const sentAt = this.#clock.now()
    const { rows } = await this.#run(statement, true)
    this.#server.roundTripMs = this.#clock.now() - sentAt
    return rows
  }

  /** @throws StoreUnsafeError if the statement may not have been committed. */
  async write(statement: Statement): Promise<TableReply> {
    const reply = await this.#run(statement)
    const refusal = await this.#checkCommitted(reply)
    if (refusal) throw refusal
    this.#server.countsRows = reply.affectedRows !== undefined
    return reply
  }

  /** Returns an error if a write would not be committed immediately. */
  async checkAutocommit(): Promise<StoreUnsafeError | null> {
    return this.#checkCommitted(await this.#run('DO 0'))
  }

  async create(statements: readonly string[]): Promise<void> {
    // CREATE TABLE would commit the application's transaction.
    const refusal = await this.checkAutocommit()
    if (refusal) throw refusal
    for (const text of statements) await this.#run(text)
  }

  async createTables(statements: readonly string[] = CREATE_TABLES): Promise<void> {
    try {
      await this.create(statements)
    } catch (error) {
      if (!(error instanceof StoreError) || serverErrno(error) === 0) throw error
      throw await this.#setupError('could not create the lease tables', error.cause)
    }
  }

  async #setupError(problem: string, cause: unknown): Promise<StoreUnsafeError> {
    const remedy = await this.#query([{ text: SELECT_GRANTEE, returnsRows: true }]).then(
      ({ rows }) => describeSetup(CREATE_TABLES, { [PRUNED]: READ_WRITE, [LEASES]: READ_WRITE }, rows),
      () => APPLY_SCHEMA,
    )
    return this.#unsafe(`${problem} (${describeError(cause)}). ${remedy}`, cause)
  }

  async #checkCommitted({ serverStatus }: TableReply): Promise<StoreUnsafeError | null> {
    const status = serverStatus ?? (await this.#queryStatus())
    if (!(status & STATUS.autocommit))
      return this.#unsafe('autocommit is off, so a lease could be rolled back; use a pool that has autocommit on')
    if (status & STATUS.inTransaction)
      return this.#unsafe(
        'the connection is inside a transaction, so a lease could be rolled back; pass the pool itself, and end ' +
          'every transaction before its connection returns to the pool',
      )
    return null
  }

  /** Reconstructs the status flags for a client that hides them. */
  async #queryStatus(): Promise<number> {
    const version = await this.#version()
    const variable = /mariadb/i.test(version) ? '@@in_transaction' : /tidb/i.test(version) && '@@tidb_current_ts'
    const [[autocommit, transaction] = []] = await this.select(
      `SELECT CONCAT(@@autocommit + 0) AS a, CONCAT(${variable || 0}) AS b`,
    )
    if (autocommit !== '1') return 0
    const isOpen = variable ? transaction !== '0' : !/vitess/i.test(version) && (await this.#rejectsSetTransaction())
    return STATUS.autocommit | (isOpen ? STATUS.inTransaction : 0)
  }

  /** MySQL has no variable for an open transaction. Outside one, this statement only restates the default. */
  async #rejectsSetTransaction(): Promise<boolean> {
    try {
      await this.#run('SET TRANSACTION READ WRITE')
      return false
    } catch (error) {
      if (serverErrno(error) === ERRNO.transactionInProgress) return true
      throw error
    }
  }

  async #version(): Promise<string> {
    if (this.#server.version === undefined) this.setVersion((await this.select('SELECT @@version AS a'))[0]?.[0] ?? '')
    return this.#server.version ?? ''
  }

  async #run(given: Statement | string, returnsRows = false): Promise<TableReply> {
    if (this.#server.version === undefined && typeof given !== 'string' && given.locksRows) await this.#version()
    const retryUntil = this.#clock.now() + LOCK_RETRY_MS
    let { syntax = 'none' } = this.#server
    for (let attempts = 1, wasRejected = false; ; attempts++) {
      const text = textOf(given, syntax, this.#server.isPool)
      try {
        const reply = await this.#query([{ text, returnsRows }])
        // The server or a proxy reports a version whose syntax it does not support.
        if (wasRejected) this.#server.syntax = 'none'
        return reply
      } catch (error) {
        const errno = serverErrno(error)
        if (UNSUPPORTED.includes(errno) && text !== textOf(given)) [syntax, wasRejected] = ['none', true]
        else if (CONFLICTS.includes(errno) || (isLockWait(error) && this.#clock.now() < retryUntil))
          await pauseAfterConflict(this.#clock, attempts)
        else if (isDenied(error)) throw await this.#setupError('permission denied', error)
        else throw this.#explain(error)
      }
    }
  }

  #explain(cause: unknown): Error {
    if (cause instanceof StoreUnsafeError) return cause
    const errno = serverErrno(cause)
    const message = describeError(cause)
    if (READ_ONLY.includes(errno))
      return markWrongServer(this.#unsafe(`cannot write: ${message}; connect to the primary`, cause))
    if (errno === ERRNO.noDatabaseSelected)
      return this.#unsafe('no database is selected; name the database for the lease tables in the URL or pool', cause)
    // An earlier statement of the same operation may have taken effect.
    return new StoreError(`${this.location}: ${message}`, 'unknown', { cause })
  }

  #unsafe(message: string, cause?: unknown): StoreUnsafeError {
    return new StoreUnsafeError(`${this.location}: ${message}`, cause === undefined ? {} : { cause })
  }
}
