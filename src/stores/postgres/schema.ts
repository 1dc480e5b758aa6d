/** The `schema` option of the PostgreSQL stores. */
import { optionName } from '../../util/message-style.js'
import { describeValue } from '../../util/validate.js'

export const DEFAULT_SCHEMA = 'holdfast'
/** The server silently truncates longer identifiers. */
const MAX_BYTES = 63

export const SCHEMA_RULE = { default: DEFAULT_SCHEMA, check: checkSchema }

/** @throws TypeError if `schema` is not a string, RangeError if PostgreSQL cannot use it as a name. */
function checkSchema(name: string, schema: unknown): void {
  const expected = (what: string) => `${optionName(name)} must ${what}, but got ${describeValue(schema)}`
  if (typeof schema !== 'string' || schema === '') throw new TypeError(expected('be a non-empty string'))
  if (Buffer.byteLength(schema) > MAX_BYTES || /[\p{Cc}\p{Cs}]/u.test(schema))
    throw new RangeError(expected(`be well-formed text of at most ${MAX_BYTES} bytes without control characters`))
  // A table in pg_temp would be private to each session.
  if (schema.startsWith('pg_')) throw new RangeError(expected('not start with "pg_", which PostgreSQL reserves'))
}

export const quoteIdentifier = (name: string): string => `"${name.replaceAll('"', '""')}"`

/** Formats a schema name as an SQL identifier. */
export const quoteSchema = (schema: string): string => (schema === DEFAULT_SCHEMA ? schema : quoteIdentifier(schema))
