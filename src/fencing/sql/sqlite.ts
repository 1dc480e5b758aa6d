import * as check from '../../util/validate.js'
import { checkedGuardOptions, checkName, type Fenced, presentedBy } from '../fenced.js'
import { createTable, FENCE_TABLE, judgeAnswer, questions } from './fence-table.js'
import type { SqlGuardOptions } from './pooled.js'

/** The members used of a `better-sqlite3` or `node:sqlite` database. */
export interface GuardedDatabase {
  exec(sql: string): unknown
  prepare(sql: string): { get(...params: unknown[]): unknown; run(...params: unknown[]): unknown }
}

/** A function that works at once: what a promise would do later, nothing would guard. */
export type SynchronousWrite<T> = (() => T) &
  ([T] extends [never] ? unknown : T extends PromiseLike<unknown> ? never : unknown)

export interface SqliteGuard {
  /**
   * Raises the resource's fence to that of the lease. Call it before the first read of what the lease protects:
   * otherwise an older holder's write that is still on its way can land between your read and your write, and its
   * acknowledged update is lost.
   * @throws {StaleFenceError} when a later holder has been here.
   */
  advance(lease: Fenced): void
  /**
   * Runs `write` in a transaction of its own that first checks the lease's fence: an equal or higher one is accepted, a
   * lower one never. Returns what `write` returns. When it throws, nothing is written.
   * The dangerous case: `write` must be synchronous. An async function is refused, and so is whatever returns a
   * thenable (a lazy query), but what such a function does after its first `await` cannot be taken back.
   * @throws {StaleFenceError} with nothing written, when a later holder has been here.
   */
  write<T>(lease: Fenced, write: SynchronousWrite<T>): T
}

const AsyncFunction = (async () => {}).constructor

/**
 * A guard for what lives in one SQLite database: a table with the highest fence seen of each resource, checked in the
 * same transaction as the write. A holder that was paused past its TTL comes back with a lower fence and is refused.
 *
 * @param database an open `better-sqlite3` or `node:sqlite` database; the caller keeps and closes it. It must not be in
 * a transaction when the guard is used.
 */
export function sqliteGuard(database: GuardedDatabase, options: SqlGuardOptions = {}): SqliteGuard {
  if (typeof database?.exec !== 'function' || typeof database.prepare !== 'function')
    throw new TypeError('database must be an open database of better-sqlite3 or node:sqlite')
  checkedGuardOptions('sqliteGuard', options, ['table'])
  const { table = FENCE_TABLE } = options
  checkName('table', table)
  database.exec(createTable('sqlite', { table }))
  // The text is the same for every lease.
  const { sql } = questions('sqlite', { table }, { resource: '', scope: '', fence: 0n }).raise
  const raise = database.prepare(sql)

  const guarded = <T>(lease: Fenced, write: () => T): T => {
    const presented = presentedBy(lease, options)
    check.callable('write', write)
    if (write instanceof AsyncFunction) throw notSynchronous()
    begin(database)
    try {
      judgeAnswer('sqlite', presented, [raise.get(...questions('sqlite', { table }, presented).raise.params)])
      const result = write()
      if (isThenable(result)) throw notSynchronous()
      // It fails where the transaction is another one, or none.
      database.exec('RELEASE holdfast; COMMIT')
      return result
    } catch (error) {
      rollback(database)
      throw error
    }
  }

  return { advance: (lease) => guarded(lease, () => undefined), write: guarded }
}

function begin(database: GuardedDatabase): void {
  // Their names differ: better-sqlite3, node:sqlite.
  const { inTransaction, isTransaction } = database as { inTransaction?: boolean; isTransaction?: boolean }
  if (inTransaction || isTransaction) {
    throw new Error('the guard needs a transaction of its own, and the database is in one: write inside guard.write')
  }
  database.exec('BEGIN IMMEDIATE; SAVEPOINT holdfast')
}

/** A full disk ends the transaction by itself; a second failure must not hide the first. */
function rollback(database: GuardedDatabase): void {
  try {
    database.exec('ROLLBACK')
  } catch {
    // Already rolled back.
  }
}

const isThenable = (value: unknown): boolean =>
  typeof value === 'object' && value !== null && 'then' in value && typeof value.then === 'function'
const notSynchronous = () => new TypeError('write must be synchronous: the transaction ends when it returns')
