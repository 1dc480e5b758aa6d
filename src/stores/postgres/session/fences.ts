/** The fence table. It is created by the first acquisition, never by inspection. */

import type { StoreError } from '../../../errors.js'
import { storeOption } from '../../../util/message-style.js'
import { FenceTableLockedError, TABLE_STALL_MS } from '../../sql-session/backend.js'
import type { Executor } from '../../sql-session/operations.js'
import { PROMOTION_US } from '../../sql-table/promotions.js'
import { SQLSTATE, sqlStateOf } from '../errors.js'
import { missingGrantsError } from '../missing-grants.js'
import { skipTokens, stamp } from '../promotions.js'
import { quoteSchema } from '../schema.js'
import { DUPLICATE, READ_WRITE, RECORD_TABLES } from '../table/tables.js'
import type { Facts } from './facts.js'

/** The session's `lock_timeout`. A statement that waits for a row or table delays the session's renewals. */
export const LOCK_WAIT_MS = 250

export const isLockTimeout = (error: unknown): boolean =>
  sqlStateOf((error as Error).cause) === SQLSTATE.lockNotAvailable

export const describeLocked = (schema: string, bucket?: number): string =>
  `table ${fenceTable(schema)} is locked by another session` +
  `${bucket === undefined ? '' : `, as a whole or in row ${bucket}`}, ` +
  'so no fencing token can be issued for this key; find the open transaction in pg_stat_activity'

export const fenceTable = (schema: string): string => `${quoteSchema(schema)}.fences`

/**
 * Buckets 0 to 63 store the highest fencing token of their keys. A negative bucket stores when that server timeline was
 * first seen, in µs, and has its stamp in `step`.
 */
export const createFenceTable = (schema: string): string =>
  `create table if not exists ${fenceTable(schema)} ` +
  '(bucket smallint primary key, step integer not null, fence bigint not null) with (fillfactor = 50)'

export const FENCE_PRIVILEGES = 'select, insert, update'

/** Leaves time for another client that is setting up the table to commit. */
const AWAIT_CREATOR = 'set local lock_timeout = 1000'

const CHECK_ACCESS = `select coalesce((
  select (has_schema_privilege(n.oid, 'usage') and has_table_privilege(c.oid, 'select')
    and has_table_privilege(c.oid, 'insert') and has_table_privilege(c.oid, 'update'))::text
  from pg_class c join pg_namespace n on n.oid = c.relnamespace
  where n.nspname = $1 and c.relname = 'fences'), 'missing'),
  exists(select from pg_namespace where nspname = $1)::text, quote_ident(current_user)`

async function readAccess(session: Executor, schema: string) {
  const { rows } = await session.query({ text: CHECK_ACCESS, values: [schema] })
  const [access, hasSchema, role = ''] = rows[0] ?? []
  return { access, hasSchema: hasSchema === 'true', role }
}

/**
 * Creates the table if it is missing.
 * @throws StoreUnsafeError if permission is denied. The message contains the statements that fix it.
 */
async function ensureFenceTable(session: Executor, schema: string, races = 0): Promise<void> {
  const { access, hasSchema, role } = await readAccess(session, schema)
  if (access === 'true') return
  const table = fenceTable(schema)
  const grant = [`usage on schema ${quoteSchema(schema)}`, `${FENCE_PRIVILEGES} on ${table}`].map(
    (privileges) => `grant ${privileges} to ${role}`,
  )
  // Even with "if not exists", creating a schema needs a privilege on the database.
  const create = [
    ...(hasSchema ? [] : [`create schema if not exists ${quoteSchema(schema)}`]),
    createFenceTable(schema),
  ]
  // The remedy includes the record table, so that jobs need no second request to the administrator.
  const records = `${quoteSchema(schema)}.lease_records`
  const forJobs = [
    `create table if not exists ${records} ${RECORD_TABLES.lease_records}`,
    `grant ${READ_WRITE} on ${records} to ${role}`,
  ]
  const remedy = (statements: readonly string[]) =>
    `Ask an administrator to run: ${[...statements, ...forJobs].join('; ')};`
  // Other clients use this table. With another schema, this one would share neither their tokens nor their slots.
  if (access !== 'missing')
    throw missingGrantsError(`${session.location}: permission denied for table ${table}`, remedy(grant), undefined)
  try {
    await session.run({ text: [AWAIT_CREATOR, ...create].join('; ') }, TABLE_STALL_MS)
  } catch (error) {
    const state = sqlStateOf((error as StoreError).cause) ?? ''
    // Another client may have created the schema or the table concurrently, and each can happen once.
    if (DUPLICATE.includes(state) && races < 2) return ensureFenceTable(session, schema, races + 1)
    if ((await readAccess(session, schema)).access === 'true') return
    if (state !== SQLSTATE.insufficientPrivilege) throw error
    throw missingGrantsError(
      `${session.location}: permission denied to create table ${table}`,
      `${remedy([...create, ...grant])} (or name a schema that you own with ` +
        `${storeOption('schema', '?holdfast-schema=')}, ` +
        `or disable fencing tokens with ${storeOption("fencing: 'none'", '?fencing=none')})`,
      error,
    )
  }
}

/** Returns whether the table has been dropped or access to it revoked. */
export const isFenceTableUnavailable = (error: unknown): boolean =>
  [SQLSTATE.undefinedTable, SQLSTATE.invalidSchemaName, SQLSTATE.insufficientPrivilege].includes(
    sqlStateOf((error as StoreError)?.cause) ?? '',
  )

const NOW = '(extract(epoch from clock_timestamp()) * 1000000)::bigint'

const bucketOf = (timeline: number): number => -Math.min(timeline, 32_767)
const stampOf = (timeline: number, xid?: string): string =>
  stamp(`${timeline} || ' ' || (select system_identifier from pg_control_system())`, xid)

/** Whether the row `f` was written on this timeline. The first follows no promotion, so any row will do. */
const isRecorded = (timeline: number): string => (timeline === 1 ? 'true' : `f.step = ${stampOf(timeline, 'f.xmin')}`)

/** Selects the server's time and the time at which the timeline was first seen, in ms. */
export const timelineSeenAt = (schema: string, timeline: number): string => `select json_build_array(${NOW} / 1000, (
  select fence / 1000 from ${fenceTable(schema)} f where bucket = ${bucketOf(timeline)} and ${isRecorded(timeline)}
))::text as result`

/**
 * A row that came with a migration has the time of another server's promotion. A stored row can lack the stamp. Its
 * time is kept unless the row precedes the last replayed commit or a later timeline, or was restored with other rows.
 */
function recordTimeline(table: string, timeline: number, replayedMs: number | null): string {
  const isOwn = `f.step = 0 and f.fence / 1000 >= ${replayedMs ?? 0}
    and not exists(select from ${table} where bucket < f.bucket or bucket > f.bucket and xmin = f.xmin)`
  const record = `insert into ${table} as f (bucket, step, fence)
    values (${bucketOf(timeline)}, ${stampOf(timeline)}, ${NOW}) on conflict (bucket) do update
    set step = excluded.step, fence = case when ${isOwn} then f.fence else excluded.fence end
    where not ${isRecorded(timeline)}`
  return skipTokens(table, record, `${timeline}`, `${NOW} + ${BigInt(timeline) * PROMOTION_US}`)
}

/**
 * Ensures that the table is usable and records the timeline. Returns how long ago that was first seen, in ms, or `null`
 * if no other timeline is recorded. Uptime cannot reveal a promotion: the standby has been running all along, but has
 * none of the primary's locks.
 */
export async function prepareFenceTable(
  session: Executor,
  schema: string,
  { timeline, replayedMs }: Pick<Facts, 'timeline' | 'replayedMs'>,
): Promise<number | null> {
  const table = fenceTable(schema)
  const bucket = bucketOf(timeline ?? 1)
  const run = (text: string, values?: string[]) =>
    session.query({ text, ...(values && { values }) }, TABLE_STALL_MS).catch((cause) => {
      throw isLockTimeout(cause)
        ? new FenceTableLockedError(session.location, describeLocked(schema), { cause })
        : cause
    })
  const read = async () => {
    const { rows } = await run(
      `${CHECK_ACCESS},
        (select ${NOW} - fence from ${table} f where bucket = ${bucket} and ${isRecorded(timeline ?? 1)})::text,
        exists(select from ${table} where bucket < 0 and bucket <> ${bucket})::text`,
      [schema],
    )
    const [access, , , ageUs, hasOthers] = rows[0] ?? []
    return { hasAccess: access === 'true', ageUs, isPromoted: hasOthers === 'true' }
  }
  // The table usually exists, in which case this is the only statement.
  let record = await read().catch((error) => (isFenceTableUnavailable(error) ? null : Promise.reject(error)))
  if (!record?.hasAccess) await ensureFenceTable(session, schema)
  if (timeline === null) return null
  if (!record?.ageUs) {
    await run(`${AWAIT_CREATOR}; ${recordTimeline(table, timeline, replayedMs)}`)
    record = await read()
  }
  return record.isPromoted ? Number(record.ageUs || Number.NaN) / 1_000 : null
}
