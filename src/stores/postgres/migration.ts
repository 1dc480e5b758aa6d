/** The tables and grants of the PostgreSQL stores, as statements that can be applied more than once. */
import type { MigrationOptions } from '../shared/migration.js'
import { DEFAULT_SCHEMA, quoteIdentifier, quoteSchema, SCHEMA_RULE } from './schema.js'
import { createFenceTable, FENCE_PRIVILEGES, fenceTable } from './session/fences.js'
import { LEASE_TABLES, READ_WRITE, RECORD_TABLES } from './table/tables.js'

export function postgresMigration({ locks, roles }: MigrationOptions, schemaName = DEFAULT_SCHEMA): string[] {
  SCHEMA_RULE.check('schema', schemaName)
  const schema = quoteSchema(schemaName)
  const tables = Object.entries({ ...(locks === 'table' && LEASE_TABLES), ...RECORD_TABLES })
  const creations = [
    `create schema if not exists ${schema}`,
    ...tables.map(([name, definition]) => `create table if not exists ${schema}.${name} ${definition}`),
  ]
  const grants = [`usage on schema ${schema}`, ...tables.map(([name]) => `${READ_WRITE} on ${schema}.${name}`)]
  if (locks === 'session') {
    creations.push(createFenceTable(schemaName))
    grants.push(`${FENCE_PRIVILEGES} on ${fenceTable(schemaName)}`)
  }
  return [...creations, ...roles.flatMap((role) => grants.map((each) => `grant ${each} to ${quoteIdentifier(role)}`))]
}
