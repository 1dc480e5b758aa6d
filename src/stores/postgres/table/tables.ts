/** The tables of the store. They are created by the first acquisition, never by inspection. */

import { StoreUnsafeError } from '../../../errors.js'
import { SQLSTATE } from '../errors.js'
import { quoteSchema } from '../schema.js'
import { codeOf, type TableExecutor } from './executor.js'

/** The errors with which a CREATE loses a race: duplicate schema, table, type or catalog row. */
const DUPLICATE = ['42P06', '42P07', '42710', '23505']

/** The spare room in each page, and the lack of an index on `expires_at`, let updates avoid index writes. */
const DEFINITIONS = {
  lease_fences: '(bucket smallint primary key, fence bigint not null) with (fillfactor = 20)',
  leases:
    '(id bytea primary key, namespace bytea not null, name bytea not null, owner bytea, label bytea, ' +
    'fence bigint not null, revoked boolean not null, granted_at timestamptz not null, ' +
    'expires_at timestamptz not null) with (fillfactor = 50, vacuum_truncate = false)',
}

const EXISTING = `select json_build_object(
  'user', quote_ident(current_user),
  'hasSchema', exists(select from pg_namespace where nspname = $1::text),
  'tables', array(select relname from pg_class c join pg_namespace n on n.oid = relnamespace
    where nspname = $1::text and relname in ('leases', 'lease_fences'))
)::text as result`

export const isTableMissing = (error: unknown): boolean =>
  [SQLSTATE.undefinedTable, SQLSTATE.invalidSchemaName].includes(codeOf(error))

export const isPermissionDenied = (error: unknown): boolean => codeOf(error) === SQLSTATE.insufficientPrivilege

/** `if not exists` is avoided: it needs the CREATE privilege regardless, and some clients print its notice. */
async function setupStatements(executor: TableExecutor, schema: string) {
  const existing = await executor.one<{ user: string; hasSchema: boolean; tables: string[] }>(EXISTING, [schema])
  const quoted = quoteSchema(schema)
  const tables = Object.entries(DEFINITIONS)
    .filter(([name]) => !existing.tables.includes(name))
    .map(([name, definition]) => `create table ${quoted}.${name} ${definition}`)
  return {
    create: existing.hasSchema ? tables : [`create schema ${quoted}`, ...tables],
    grant: [
      `grant usage on schema ${quoted} to ${existing.user}`,
      `grant select, insert, update, delete on ${quoted}.leases, ${quoted}.lease_fences to ${existing.user}`,
    ],
  }
}

export async function createTables(executor: TableExecutor, schema: string): Promise<void> {
  for (const statement of (await setupStatements(executor, schema)).create) {
    await executor.run(statement).catch((error: unknown) => {
      if (!DUPLICATE.includes(codeOf(error))) throw error
    })
  }
}

/** Adds the statements that fix it to a permission error. */
export async function permissionError(executor: TableExecutor, schema: string, cause: Error): Promise<Error> {
  const { create, grant } = await setupStatements(executor, schema)
  const statements = [...create, ...grant].join('; ')
  return new StoreUnsafeError(`${cause.message}. Ask an administrator to run: ${statements};`, { cause })
}
