/** What the guards need from an ORM's adapter. */
import type { Statement } from '../statement.js'
import type { Gate } from './gate.js'
import type { Tap } from './taps.js'

/** Keeps a step of `each()` from committing if its item is an entity with a change that the ORM has not written. */
export interface ItemCheck<Transaction> {
  /** Runs before the function of `each()` gets the item. */
  note(item: unknown): void
  /** Runs before the commit, after the last flush. */
  assertWritten(transaction: Transaction, item: unknown): Promise<void>
  /** Runs after the commit. */
  forget(item: unknown): void
}

/** What an adapter knows about its ORM. */
export interface Orm<Transaction> {
  /** The root client. */
  readonly client: object
  /** The ORM's name for its database or driver, if it reveals one. */
  readonly database: string | undefined
  /** On MySQL, the database that the ORM's settings name. */
  readonly schema?: unknown
  /**
   * Set if passing parameters costs no extra round trip on PostgreSQL. Otherwise, and always on MySQL, the guard writes
   * them into the text of its statements.
   */
  readonly takesParameters?: boolean
  /** The most connections that the ORM's pool opens, if it says so. */
  poolSize?(): unknown
  /** Runs `work` in a new transaction, whose statements pass through `gate`. Commits unless `work` rejects. */
  open(work: (transaction: Transaction) => Promise<void>, gate: Gate): PromiseLike<unknown>
  /** Runs a statement in the transaction. On PostgreSQL, only the text column `value` is needed. */
  query(transaction: Transaction, statement: Statement): PromiseLike<unknown>
  /** On PostgreSQL, starts to watch the transaction's statements. Returns nothing if some could go unseen. */
  tap?(transaction: Transaction): Promise<Tap | undefined> | Tap | undefined
  /** Returns what the callback of a joined call gets, if that differs from the argument of `join()`. */
  resolve?(transaction: Transaction): Transaction
  /** Returns the transaction that the argument of `join()` stands for at present, if that can change. */
  identity?(transaction: Transaction): object | undefined
  /**
   * Runs just before `openWith`, while the async context still shows any transaction that encloses the call. It may
   * return a function that wraps the transaction which the callback gets, as TypeORM's adapter does to add a warning.
   */
  beforeOpener?(): ((transaction: Transaction) => Transaction) | undefined
  readonly items?: ItemCheck<Transaction>
  /** Runs after the callback, for example to write the changes that the ORM has so far kept in memory. */
  flush?(transaction: Transaction): Promise<void>
  /** Whether the application has a hook that must run in the transaction, just before its commit. */
  hasCommitHook?(transaction: Transaction): boolean
  /** Like `query`, on the primary and outside any transaction, even one that the ORM keeps in the async context. */
  queryAlone(statement: Statement): PromiseLike<unknown>
  /** Set if the ORM may have only one connection, on which `queryAlone` would join another caller's transaction. */
  readonly mayShareConnection?: true
  /**
   * Set if the gate is installed through a documented hook of the ORM, as in Prisma 7. The guard's own statements
   * bypass that hook, so they cannot be used to test that the gate is in place.
   */
  readonly hasPublicGate?: true
  /**
   * Set if the adapter has no gate, and the ORM reports a success when PostgreSQL answers COMMIT with a rollback. The
   * guard then asks the server whether the transaction has committed.
   */
  readonly overlooksRollback?: true
}
