import type { AllowUndefined } from '../../util/allow-undefined.js'
import { FENCE_TABLE } from './fence-table.js'
import type { MigrationOptions } from './migration/migration.js'
import { quoteName } from './statement.js'

/** Returns an SQL comment with the GRANT statements that a migration needs. Empty for SQLite, which has no users. */
export function privilegesComment(options: AllowUndefined<MigrationOptions>): string {
  if (options.dialect === 'sqlite') return ''
  const lines = ['Required privileges (substitute your own user names):', ...privileges(options)]
  // An identifier can contain a line break, which would end the comment.
  return `-- ${lines.join('\n').replace(/[\r\n]/g, '$&-- ')}\n\n`
}

function privileges({ dialect, table, schema }: AllowUndefined<MigrationOptions>): string[] {
  const onSchema = `  GRANT USAGE, CREATE ON SCHEMA ${quoteName(dialect, schema ?? 'public')} TO migration_user;`
  if (table === undefined) {
    const fences = dialect === 'postgres' ? `public.${FENCE_TABLE}` : FENCE_TABLE
    return [
      dialect === 'postgres' ? onSchema : `  GRANT CREATE ON ${fences} TO migration_user;`,
      'After the migration:',
      `  GRANT SELECT, INSERT, UPDATE, DELETE ON ${fences} TO application_user;`,
    ]
  }
  const target = `${schema === undefined ? '' : `${quoteName(dialect, schema)}.`}${quoteName(dialect, table)}`
  if (dialect === 'postgres') {
    return [onSchema, `  GRANT TRIGGER ON ${target} TO migration_user;`, 'The user must also own the table.']
  }
  return [
    `  GRANT ALTER, CREATE, INSERT, SELECT, TRIGGER ON ${target} TO migration_user;`,
    'The triggers run as this user, who must keep SELECT and TRIGGER.',
    'With binary logging, CREATE TRIGGER fails with error 1419 unless the user has SUPER, or the server',
    'has log_bin_trust_function_creators on. SUPER gives control of the whole server, and the setting relaxes',
    'the check for every account, so ask an administrator.',
  ]
}
