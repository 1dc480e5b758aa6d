/** Finds row-level security that limits the store's role, and grants that open its tables to a public HTTP API. */

/** The tables in schema `$1` whose names are in the SQL array `names`, as a FROM item `c` with a WHERE clause. */
const tablesIn = (names: string) => `pg_class c join pg_namespace n on n.oid = relnamespace
  where nspname = $1::text and relname = any(${names})`

const ALL_TABLES = "'{leases,lease_fences,lease_records}'::text[]"

/**
 * Whether a policy's expression is absent or the constant `true`. This reads the stored form, because `pg_get_expr`
 * waits for a lock on the table.
 */
const acceptsAll = (column: string) => `coalesce(${column}::text ~ '^[{]CONST .* :constvalue 1 [[][ 0]* 1 ', true)`

/** An SQL expression for the {@link SecuredTable}s of schema `$1`. */
export const securedTables = (names = ALL_TABLES): string => `array(select json_build_object(
  'name', relname, 'table', format('%I.%I', nspname, relname),
  'remedy', format('create policy %I on %I.%I to %I using (true)',
    'holdfast_' || current_user, nspname, relname, current_user),
  'policies', array(select json_build_object('command', polcmd, 'isPermissive', polpermissive, 'isTrue',
      ${acceptsAll('polqual')} and ${acceptsAll('polwithcheck')})
    from pg_policy where polrelid = c.oid and exists(
      select from unnest(polroles) r where case when r = 0 then true else pg_has_role(r, 'usage') end)))
  from ${tablesIn(names)} and row_security_active(c.oid) order by relname)`

/** A table whose row-level security applies to the current role. */
export interface SecuredTable {
  readonly name: string
  /** The qualified and quoted name. */
  readonly table: string
  readonly remedy: string
  /** The policies for the current role. `isTrue` means that a policy accepts every row. */
  readonly policies: readonly { command: string; isPermissive: boolean; isTrue: boolean }[]
}

/** The values of `pg_policy.polcmd` for SELECT, INSERT, UPDATE and DELETE. `*` stands for all four. */
const COMMANDS = ['r', 'a', 'w', 'd']

const permitting = ({ policies }: SecuredTable, command: string) =>
  policies.filter((policy) => policy.isPermissive && [command, '*'].includes(policy.command))

export const hidesEveryRow = (table: SecuredTable): boolean => permitting(table, 'r').length === 0

const allowsEveryRow = (table: SecuredTable): boolean =>
  table.policies.every(({ isPermissive, isTrue }) => isPermissive || isTrue) &&
  COMMANDS.every((command) => permitting(table, command).some(({ isTrue }) => isTrue))

/** Returns `null` if the policies let the current role use every row. */
export function describeRowSecurity(secured: readonly SecuredTable[]): string | null {
  const limited = secured.filter((table) => !allowsEveryRow(table))
  if (limited.length === 0) return null
  const isRestricted = limited.some(({ policies }) => policies.some((each) => !each.isPermissive && !each.isTrue))
  return (
    `row-level security limits this role's access to ${limited.map(({ table }) => table).join(', ')}, but the ` +
    'store needs every row. Connect as the owner, or ask an administrator ' +
    `${isRestricted ? 'to exempt the role from the restrictive policies and ' : ''}` +
    `to run: ${limited.map(({ remedy }) => remedy).join('; ')};`
  )
}

/** Supabase's Data API runs requests as these roles. */
const apiRoles = (acl: string) => `select pg_get_userbyid(grantee) as role from aclexplode(${acl})
  where privilege_type in ('INSERT', 'UPDATE', 'DELETE')
  and pg_get_userbyid(grantee) in ('anon', 'authenticated') and pg_get_userbyid(grantee) <> current_user
  and has_schema_privilege(grantee, n.oid, 'usage')`

/** An SQL expression for the {@link Exposure}s of schema `$1`. Until the tables exist, default privileges count. */
export const EXPOSURES = `array(select json_build_object('table', name, 'role', role) from (
    select name, role from (select format('%I.%I', nspname, relname) as name, relacl, relnamespace
      from ${tablesIn(ALL_TABLES)} and not relrowsecurity) t
    join pg_namespace n on n.oid = relnamespace, lateral (${apiRoles('relacl')}) r
  union
    select null, role from pg_default_acl join pg_namespace n on defaclnamespace in (0, n.oid),
      lateral (${apiRoles('defaclacl')}) r
    where nspname = $1::text and defaclobjtype = 'r' and pg_get_userbyid(defaclrole) = current_user
      and not exists(select from pg_class where relnamespace = n.oid and relname = 'leases')
  ) exposures order by name, role)`

export interface Exposure {
  /** `null` for the tables that the store has yet to create. */
  readonly table: string | null
  readonly role: string
}

export function describeExposure(exposures: readonly Exposure[], schema: string): string | null {
  if (exposures.length === 0) return null
  const roles = [...new Set(exposures.map(({ role }) => role))].join(', ')
  const tables = [...new Set(exposures.flatMap(({ table }) => table ?? []))].join(', ')
  return (
    `the roles of Supabase's Data API (${roles}) may change the lease tables in schema ${JSON.stringify(schema)}, ` +
    'so anyone who can call that API could delete a lease. ' +
    (tables ? `Run: revoke all on ${tables} from ${roles};` : 'Use a schema that the API does not expose')
  )
}
