import { type CommandSpec, HELP, JSON_OPTION, STORE_FLAGS } from './spec.js'

export const SCHEMA: CommandSpec = {
  name: 'schema',
  usage: 'holdfast schema [options]',
  summary: 'print the tables and grants of a SQL store',
  positionals: [],
  required: 0,
  wraps: false,
  options: [
    { ...STORE_FLAGS.urls, help: "the application's PostgreSQL or MySQL URL (default: $HOLDFAST_STORE)" },
    {
      name: 'grant-to',
      value: 'ROLE',
      repeatable: true,
      help: 'the role that gets access, or USER@HOST in MySQL; may be repeated (default: the user in the URL)',
    },
    { name: 'no-grants', help: 'print only the tables' },
    { ...JSON_OPTION, help: 'print the statements as a JSON array, for migration tools' },
    HELP,
  ],
  notes: [
    'holdfast creates its tables on first use. If its role may not, apply this SQL in your own migrations.',
    'The URL selects the kind of locks and the schema. This command does not connect to the server.',
    'Applying the SQL twice, or to tables that holdfast has created, is harmless.',
  ],
  examples: [
    ["holdfast schema --store 'postgres://app@db/shop'", 'print the migration for the role app'],
    ["holdfast schema --store 'mysql://db/shop' --grant-to app@10.%", 'name a MySQL account'],
  ],
}
