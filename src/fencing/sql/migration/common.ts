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
 * Identifies a column that a migration added, so that an application's column of the same name is never adopted or
 * dropped. It is compared with the stored comment and must not change.
 */
export const COLUMN_COMMENT = 'the fence of the last write, kept by holdfast'
