/** The fence table. It is created by the first acquisition, never by inspection. */

import { type StoreError, StoreUnsafeError } from '../../errors.js'
import { forAudience } from '../../util/message-style.js'
import type { Executor } from '../sql-session/operations.js'
import { SQLSTATE, sqlStateOf } from './errors.js'

/**
 * Buckets 0 to 63 store the highest fencing token of their keys. A negative bucket stores when that server timeline was
 * first seen, in µs.
 */
const CREATE = [
  'create schema if not exists holdfast',
  'create table if not exists holdfast.fences ' +
    '(bucket smallint primary key, step integer not null, fence bigint not null) with (fillfactor = 50)',
]
/** Like advisory locks, the table is open to every role. This also lets the database owner dump it. */
const GRANT = ['grant usage on schema holdfast to public', 'grant select, insert, update on holdfast.fences to public']

const CHECK_PRIVILEGES = `select coalesce((
  select (has_schema_privilege(n.oid, 'usage') and has_table_privilege(c.oid, 'select')
    and has_table_privilege(c.oid, 'insert') and has_table_privilege(c.oid, 'update'))::text
  from pg_class c join pg_namespace n on n.oid = c.relnamespace
  where n.nspname = 'holdfast' and c.relname = 'fences'), 'missing')`

/**
 * Creates the table if it is missing.
 * @throws StoreUnsafeError if permission is denied. The message contains the statements that fix it.
 */
export async function ensureFenceTable(session: Executor): Promise<void> {
  const access = await session.run({ text: CHECK_PRIVILEGES })
  if (access === 'true') return
  const permissionError = (statements: readonly string[], what: string, cause?: unknown) =>
    new StoreUnsafeError(
      `${session.location}: ${what}. Ask an administrator to run: ${statements.join('; ')}; ` +
        `(or disable fencing tokens with ${forAudience({ library: "fencing: 'none'", cli: '?fencing=none' })})`,
      { cause },
    )
  if (access !== 'missing') throw permissionError(GRANT, 'permission denied for table holdfast.fences')
  try {
    await session.run({ text: [...CREATE, ...GRANT].join('; ') })
  } catch (error) {
    // Another client may have created the table concurrently.
    if ((await session.run({ text: CHECK_PRIVILEGES })) === 'true') return
    if (sqlStateOf((error as StoreError).cause) !== SQLSTATE.insufficientPrivilege) throw error
    throw permissionError([...CREATE, ...GRANT], 'permission denied to create table holdfast.fences', error)
  }
}

/** Returns whether the table has been dropped or access to it revoked. */
export const isFenceTableUnavailable = (error: unknown): boolean =>
  [SQLSTATE.undefinedTable, SQLSTATE.invalidSchemaName, SQLSTATE.insufficientPrivilege].includes(
    sqlStateOf((error as StoreError)?.cause) ?? '',
  )

/**
 * Records the timeline and returns when it was first seen, in ms, or `null` if no other timeline is recorded. Uptime
 * cannot reveal a promotion: the standby has been running all along, but has none of the primary's locks.
 */
export async function readPromotionTime(session: Executor, timeline: number): Promise<number | null> {
  const bucket = -Math.min(timeline, 32_767)
  const read = async () => {
    const { rows } = await session.query({
      text: `select (select fence from holdfast.fences where bucket = ${bucket})::text,
        exists(select from holdfast.fences where bucket < 0 and bucket <> ${bucket})::text`,
    })
    const [firstSeenUs, hasOthers] = rows[0] ?? []
    return { firstSeenUs, isPromoted: hasOthers === 'true' }
  }
  let record = await read()
  if (!record.firstSeenUs) {
    const now = '(extract(epoch from clock_timestamp()) * 1000000)::bigint'
    await session.run({
      text: `insert into holdfast.fences (bucket, step, fence) values (${bucket}, 0, ${now}) on conflict do nothing`,
    })
    record = await read()
  }
  return record.isPromoted ? Number(record.firstSeenUs || Number.NaN) / 1_000 : null
}
