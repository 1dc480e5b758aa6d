import { createHash } from 'node:crypto'
import type { AllowUndefined } from '../../../util/allow-undefined.js'
import * as check from '../../../util/validate.js'
import { checkName } from '../../fenced.js'
import { closedTableMigration } from '../api-roles.js'
import { createTable, FENCE_TABLE } from '../fence-table.js'
import { checkDialect, type SqlDialect } from '../statement.js'
import { type Migration, TRIGGER_PREFIX } from './common.js'
import { mysql } from './mysql.js'
import { postgres } from './postgres.js'
import { sqlite } from './sqlite.js'

/** The options of `fenceMigration()`. */
export interface MigrationOptions {
  /** The kind of database. */
  readonly dialect: SqlDialect
  /** The table to protect with triggers. If omitted, the migration creates the fence table that the guards use. */
  readonly table?: string
  /** The table's schema. Default: the connection's. On MySQL, `up` fails unless this is the current database. */
  readonly schema?: string
  /** The column that stores each row's token. Default: `lock_version`. */
  readonly column?: string
}

const DIALECTS = { postgres, mysql, sqlite }
const FENCES = {
  postgres: { table: FENCE_TABLE, schema: 'public' },
  mysql: { table: FENCE_TABLE },
  sqlite: { table: FENCE_TABLE },
}

/**
 * Returns the statements that `holdfast fence sql` prints, for use in a migration tool. They add a token column to a
 * table, and triggers that reject any update that lowers it.
 *
 * Without `table`, they create the fence table, unless it exists. On Supabase, the roles of the Data API get no access
 * to the new table.
 *
 * The migration accepts partitioned tables, but rejects PostgreSQL inheritance parents and MyISAM tables. On PostgreSQL
 * it is atomic. On SQLite, run the statements in a transaction yourself. On MySQL it is not atomic: if undoing it fails
 * partway, apply it again to restore the triggers.
 *
 * MySQL's triggers run as the user who created them, and stay with a table that you rename. To change that user, or to
 * protect a new table that has the old name, drop both `holdfast_fence_*` triggers and apply the migration again.
 *
 * @example
 * ```ts
 * import { fenceMigration } from 'holdfast/fencing'
 *
 * const { up } = fenceMigration({ dialect: 'postgres', table: 'invoices' })
 * for (const statement of up) console.log(statement)
 * ```
 */
export function fenceMigration(options: AllowUndefined<MigrationOptions>): Migration {
  check.knownOptions('fenceMigration', options, ['dialect', 'table', 'schema', 'column'])
  const { dialect, table, schema, column = 'lock_version' } = options
  checkDialect(dialect)
  for (const [option, name] of Object.entries({ table, schema, column }))
    if (name !== undefined) checkName(option, name)
  if (table === undefined) {
    if (schema !== undefined || options.column !== undefined)
      throw new TypeError('schema and column can only be used together with table')
    return {
      up: [dialect === 'postgres' ? closedTableMigration(FENCES.postgres) : createTable(dialect, FENCES[dialect])],
      down: [`DROP TABLE IF EXISTS ${dialect === 'postgres' ? 'public.' : ''}${FENCE_TABLE}`],
    }
  }
  if (schema !== undefined && dialect === 'sqlite') throw new TypeError('schema is not supported for SQLite')
  if (schema === undefined && table.includes('.'))
    throw new TypeError(
      `table must be an unqualified name, but got ${JSON.stringify(table)}; ` +
        'use the schema option, which is also required if the name itself contains a dot',
    )
  // The schema is not hashed, so that a table gets the same trigger name whether or not its schema is given.
  const hash = createHash('sha256').update(JSON.stringify([table, column]))
  const trigger = `${TRIGGER_PREFIX}${hash.digest('hex').slice(0, 12)}`
  return DIALECTS[dialect]({ table, schema, column, trigger })
}
