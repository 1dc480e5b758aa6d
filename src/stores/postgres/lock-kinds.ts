/** The SQL that shows which kind of locks a schema is used with. It reads only the catalog, which every role may. */

import { SESSIONS } from './keys.js'

const tableIn = (names: string): string => `pg_class c join pg_namespace n on n.oid = relnamespace
  where nspname = $1::text and relname in (${names})`

/** The columns tell the token table from an application's table of the same name. */
const TOKEN_TABLE = `${tableIn("'fences'")} and relkind = 'r'
  and array(select attname::text from pg_attribute where attrelid = c.oid) @> '{bucket,step,fence}'`

/** An SQL condition: whether schema `$1` has the token table of session locks. */
export const HAS_TOKEN_TABLE = `exists(select from ${TOKEN_TABLE})`

/** An SQL expression: whether the role can read all of that table, or null if there is none. */
export const MAY_READ_TOKEN_TABLE = `(select has_schema_privilege(n.oid, 'usage')
  and has_table_privilege(c.oid, 'select') and not row_security_active(c.oid) from ${TOKEN_TABLE})`

export const HAS_LEASE_TABLE = `exists(select from ${tableIn("'leases'")}
  and array(select attname::text from pg_attribute where attrelid = c.oid) @> '{namespace,owner,fence,revoked}')`

/** A table store creates its counters first, so this also notices one that has only begun to create its tables. */
export const HAS_COUNTER_OR_LEASE_TABLE = `(exists(select from ${tableIn("'lease_fences'")}) or ${HAS_LEASE_TABLE})`

/** An SQL condition: whether a session client is connected to the database. It needs access to `pg_locks`. */
export const HAS_SESSION_CLIENTS = `exists(select from pg_locks where locktype = 'advisory' and objsubid = 1 and granted
  and database = (select oid from pg_database where datname = current_database())
  and ((classid::bigint << 32) | objid::bigint) = ${SESSIONS})`
