/** Runs the table store's statements: retries deadlocks, explains errors and detects open transactions. */

import { StoreError, StoreUnsafeError } from '../../errors.js'
import { type Clock, sleep } from '../../runtime/environment.js'
import { pauseAfterConflict } from '../shared/conflict-retry.js'
import { CONNECTION_RETRY_MS } from '../shared/server-limits.js'
import { describeError, ERRNO, isServerLimit, serverErrno } from './errors.js'
import type { TableClient, TableReply } from './table-client.js'
import { CREATE_TABLES, LEASES, PRUNED } from './table-statements.js'

/** A deadlock, MariaDB's snapshot conflict, and TiDB's write and schema conflicts. The statement was rolled back. */
const CONFLICTS = [ERRNO.deadlock, 1020, 8002, 8022, 8028, 9007]
const READ_ONLY = [ERRNO.optionPreventsStatement, ERRNO.readOnlyTransaction, ERRNO.readOnlyMode]
const DENIED = [ERRNO.tableAccessDenied, ERRNO.columnAccessDenied]
const TRANSACTION_IN_PROGRESS = 1568
const STATUS = { inTransaction: 1, autocommit: 2 }

const SETUP =
  `Run this in a migration or as an administrator: ${CREATE_TABLES.join('; ')}; ` +
  'The user needs SELECT, INSERT, UPDATE and DELETE on both tables'

export const isMissingTable = (error: unknown): boolean => serverErrno(error) === ERRNO.noSuchTable

export class TableExecutor {
  readonly location: string
  readonly #client: TableClient
  readonly #clock: Clock
  #version: string | undefined

  constructor(client: TableClient, location: string, clock: Clock) {
    this.#client = client
    this.location = location
    this.#clock = clock
  }

  async select(text: string): Promise<TableReply['rows']> {
    return (await this.#run(text)).rows
  }

  /** @throws StoreUnsafeError if the statement may not have been committed. */
  async write(text: string): Promise<void> {
    const refusal = await this.#checkCommitted(await this.#run(text))
    if (refusal) throw refusal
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

  async createTables(): Promise<void> {
    try {
      await this.create(CREATE_TABLES)
    } catch (error) {
      if (!(error instanceof StoreError) || serverErrno(error) === 0) throw error
      throw this.#unsafe(`could not create the lease tables (${describeError(error.cause)}). ${SETUP}`, error.cause)
    }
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
    this.#version ??= (await this.select('SELECT VERSION() AS a'))[0]?.[0] ?? ''
    const version = this.#version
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
      if (serverErrno(error) === TRANSACTION_IN_PROGRESS) return true
      throw error
    }
  }

  async #run(text: string): Promise<TableReply> {
    for (let attempts = 1; ; attempts++) {
      try {
        return await this.#client.query(text)
      } catch (error) {
        const pauseMs = isServerLimit(error) && CONNECTION_RETRY_MS[attempts - 1]
        if (pauseMs) await sleep(this.#clock, pauseMs, { keepAlive: true })
        else if (CONFLICTS.includes(serverErrno(error))) await pauseAfterConflict(this.#clock, attempts)
        else throw this.#explain(error)
      }
    }
  }

  #explain(cause: unknown): Error {
    if (cause instanceof StoreUnsafeError) return cause
    const errno = serverErrno(cause)
    const message = describeError(cause)
    if (DENIED.includes(errno)) return this.#unsafe(`permission denied (${message}). ${SETUP}`, cause)
    if (READ_ONLY.includes(errno)) return this.#unsafe(`cannot write: ${message}; connect to the primary`, cause)
    if (errno === ERRNO.noDatabaseSelected)
      return this.#unsafe('no database is selected; name the database for the lease tables in the URL or pool', cause)
    const advice =
      errno === ERRNO.lockWaitTimeout
        ? `. Another session has locked ${LEASES} or ${PRUNED}; find it with SHOW PROCESSLIST`
        : ''
    // An earlier statement of the same operation may have taken effect.
    return new StoreError(`${this.location}: ${message}${advice}`, 'unknown', { cause })
  }

  #unsafe(message: string, cause?: unknown): StoreUnsafeError {
    return new StoreUnsafeError(`${this.location}: ${message}`, cause === undefined ? {} : { cause })
  }
}
