/** The interface through which a session uses `pg` or `mysql2`. */
import type { TableWatch } from '../../util/table-watch.js'

export interface Statement {
  readonly text: string
  readonly values?: readonly string[]
  /** If the driver supports it, the statement is prepared under this name once per connection. */
  readonly name?: string
  /** No caller awaits the reply, so the statement does not keep the process running. */
  readonly isBackground?: boolean
  /** Marks `text` as an expression, which may share a statement with others. It must not wait for any lock. */
  readonly expression?: Expression
  /** For MySQL: `text` has several statements, and only the result of the last is returned. */
  readonly isMultiple?: boolean
  readonly onSent?: () => void
}

export interface Expression {
  /** Expressions with a lower number are evaluated first. */
  readonly order: number
  /** The expression has no effect, so it can be evaluated again if its statement fails. */
  readonly isRepeatable?: boolean
}

export interface SessionConfiguration {
  /** The SQL that was passed to `Session.setUp`, or the empty string if it has been sent already. */
  readonly setup: string
  /** The server ends the session after this much inactivity. */
  readonly idleTimeoutMs: number
  /** The session name that other clients see. */
  readonly label?: string | undefined
}

export interface QueryResult {
  /** Values are text, regardless of how the driver is configured. NULL is the empty string. */
  readonly rows: readonly (readonly string[])[]
  /** For a MySQL update: the value passed to `LAST_INSERT_ID()`. */
  readonly insertId?: bigint
  /** For a MySQL update: the number of matching rows. */
  readonly affectedRows?: number
}

export const rowsAsText = (rows: readonly (readonly unknown[])[]): QueryResult['rows'] =>
  rows.map((row) => row.map((value) => String(value ?? '')))

export interface ConnectionEvents {
  /** Reports that the connection is no longer usable. May be called more than once. */
  ended(error: unknown): void
  notified(payload: string): void
}

/** A database connection. Without a `pipeline`, the caller sends a statement only after the previous one ends. */
export interface DriverConnection {
  readonly location: string
  /** The address that the driver connects to, if the backend checks it. */
  readonly host?: string | undefined
  readonly port?: number | undefined
  /** The session ID that the server, or a pooler, announced during the handshake. */
  readonly pid: number | undefined
  /** The socket's file descriptor, which a child process can inherit to keep the session open. */
  readonly descriptor: number | null
  /** For MySQL: whether a query may consist of several statements. */
  readonly allowsMultipleStatements?: boolean
  /**
   * Present if a statement can be sent while others are in flight. They run in order, each in its own transaction, and
   * each may wait `lockWaitMs` for a locked table.
   */
  readonly pipeline?: { readonly lockWaitMs: number }
  connect(): Promise<unknown>
  query(statement: Statement): Promise<QueryResult>
  keepProcessAlive(keepsRunning: boolean): void
  /** Closes the connection gracefully. No statement may be in flight. */
  close(): void
  destroy(): void
}

/** The database-specific statements and error handling that a session needs. */
export interface Dialect {
  /** Observes the statements of every session. */
  readonly tables?: TableWatch
  /** Returns whether the server rejected a statement, as opposed to a connection or driver failure. */
  isServerError(error: unknown): boolean
  /** Returns a human-readable message that omits the statement's values. */
  describeError(error: unknown): string
  /** Whether a rejection calls for a new connection: the server is closing this one, or may have been demoted. */
  endsSession(error: unknown): boolean
  /** Builds a statement that returns one row, with a column for each expression. */
  combine(expressions: readonly Statement[]): Statement
  configure(configuration: SessionConfiguration): Statement
}
