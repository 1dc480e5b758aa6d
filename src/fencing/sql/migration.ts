/** A column for the fence of a row's last write, and triggers that refuse older holders, whatever code sends the statement. */
import { createHash } from 'node:crypto'
import * as check from '../../util/validate.js'
import { checkName } from '../fenced.js'
import { createTable, FENCE_TABLE } from './fence-table.js'
import { mysql } from './migration-mysql.js'
import { postgres } from './migration-postgres.js'
import { sqlite } from './migration-sqlite.js'
import { checkDialect, type SqlDialect } from './statement.js'

export interface MigrationOptions {
  readonly dialect: SqlDialect
  /** The table to protect. Without it, the table of fences for {@link SqlGuard} and {@link checkFence} is made. */
  readonly table?: string
  /** Of the table (PostgreSQL); in MySQL its database. Default: the connection's. */
  readonly schema?: string
  /** Default `lock_version`. */
  readonly column?: string
}

export interface Migration {
  /**
   * Statements to run in order on one connection. Running them again is harmless (SQLite reports an error), and a
   * failure never removes triggers that are already installed.
   */
  readonly up: readonly string[]
  /** Statements that undo `up`. On SQLite, run them in a transaction. */
  readonly down: readonly string[]
}

/** What a dialect needs to know. */
export interface Guarded {
  /** For people. */
  readonly table: string
  readonly schema: string | undefined
  readonly column: string
  /** A name that no other table's trigger has, and that is short enough for every server. */
  readonly trigger: string
}

const DIALECTS = { postgres, mysql, sqlite }
const FENCES = {
  postgres: { table: FENCE_TABLE, schema: 'public' },
  mysql: { table: FENCE_TABLE },
  sqlite: { table: FENCE_TABLE },
}

/** What `holdfast fence sql` prints, for migration tools. */
export function fenceMigration(options: MigrationOptions): Migration {
  check.knownOptions('fenceMigration', options, ['dialect', 'table', 'schema', 'column'])
  const { dialect, table, schema, column = 'lock_version' } = options
  checkDialect(dialect)
  for (const [option, name] of Object.entries({ table, schema, column }))
    if (name !== undefined) checkName(option, name)
  if (table === undefined) {
    if (schema !== undefined || options.column !== undefined)
      throw new TypeError('schema and column belong to a table: name that too')
    return {
      up: [createTable(dialect, FENCES[dialect])],
      down: [`DROP TABLE IF EXISTS ${dialect === 'postgres' ? 'public.' : ''}${FENCE_TABLE}`],
    }
  }
  if (schema !== undefined && dialect === 'sqlite') throw new TypeError('SQLite has no schema to name')
  if (schema === undefined && table.includes('.'))
    throw new TypeError(
      `table must be a name alone, and the schema has its own option: ${JSON.stringify(table)} (where the name has a dot in it, give the schema too)`,
    )
  // The same with and without the schema: it is the same table.
  const hash = createHash('sha256').update(JSON.stringify([table, column]))
  const trigger = `holdfast_fence_${hash.digest('hex').slice(0, 12)}`
  return DIALECTS[dialect]({ table, schema, column, trigger })
}
