/**
 * Definitions shared by the migration dialects. Trigger bodies, including their error messages, are stored in users'
 * databases and must stay the same between releases.
 */

export interface Migration {
  /**
   * Statements to run in order on one connection. Running them again is harmless (SQLite reports an error), and a
   * failure never removes triggers that are already installed.
   */
  readonly up: readonly string[]
  /**
   * Statements that undo `up`. On SQLite, run them in a transaction. If the table has triggers from before it was
   * renamed, the statements fail without a change, and the error names the triggers that you must drop.
   */
  readonly down: readonly string[]
}

/** The unquoted names that a migration uses. */
export interface MigrationTarget {
  readonly table: string
  readonly schema: string | undefined
  readonly column: string
  /** Unique for each table and column, and short enough for every server. */
  readonly trigger: string
}

/** Begins the name of every trigger. Twelve hex digits follow, which depend on the table and the column. */
export const TRIGGER_PREFIX = 'holdfast_fence_'

/**
 * The SQL comment that a migration puts on the column that it adds. A column of the same name without this comment
 * belongs to the application, and is never used for tokens or dropped. Existing databases contain this text, so it must
 * not change.
 */
export const COLUMN_COMMENT = 'the fence of the last write, kept by holdfast'
