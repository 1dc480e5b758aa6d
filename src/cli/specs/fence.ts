import { type CommandSpec, HELP, JSON_OPTION } from './spec.js'

export const DIALECTS = ['postgres', 'mysql', 'sqlite'] as const

export const FENCE: CommandSpec = {
  name: 'fence',
  usage: 'holdfast fence sql [options]',
  summary: 'print SQL that rejects stale writes',
  positionals: ['subcommand'],
  required: 1,
  choice: ['sql'],
  wraps: false,
  options: [
    { name: 'dialect', value: 'NAME', choice: DIALECTS, help: `SQL dialect: ${DIALECTS.join(', ')} (required)` },
    { name: 'table', value: 'NAME', help: 'add a fencing token column and triggers to this table' },
    {
      name: 'schema',
      value: 'NAME',
      help:
        'with --table: the schema; on MySQL, the SQL fails unless this is the current database (default: the ' +
        "connection's schema)",
    },
    { name: 'column', value: 'NAME', help: 'with --table: the column name (default: lock_version)' },
    { name: 'undo', help: 'print the SQL that reverts the migration' },
    { ...JSON_OPTION, help: 'print the statements as a JSON array, for migration tools' },
    HELP,
  ],
  notes: [
    "With --table, each UPDATE should set the column to the lease's fencing token ($HOLDFAST_FENCE under " +
      "holdfast run). The triggers reject the whole statement if the token is lower than the row's. They do not " +
      'check inserts, deletes, or updates that leave the column unchanged.',
    'Without --table, the SQL creates the table used by postgresGuard, mysqlGuard and checkFence. Use it if the ' +
      'application lacks permission to create tables.',
    'This command does not connect to a database. Applying the SQL twice is harmless; SQLite reports an error ' +
      'and changes nothing.',
  ],
  examples: [
    [
      'holdfast fence sql --dialect postgres --table invoices',
      'print the migration; to apply it, pipe it to psql -v ON_ERROR_STOP=1 "$DATABASE_URL"',
    ],
    ['holdfast fence sql --dialect postgres --table invoices --undo', 'print the reverse migration'],
  ],
}
