/**
 * The SQL for lock and queue operations. No statement waits for a lease, so a cancelled wait cannot be granted later,
 * and waiters hold no snapshot that would delay other sessions.
 *
 * Each statement handles a batch. It takes one array per column and returns a text with one line per request. Those
 * that neither write to a table nor wait for a lock are expressions, which share a statement.
 */

import { StoreError } from '../../../errors.js'
import { quoteInput } from '../../../util/redact.js'
import { FenceTableLockedError } from '../../sql-session/backend.js'
import type { Expression, Statement } from '../../sql-session/driver.js'
import {
  type AcquireRequest,
  type AcquireResult,
  type Executor,
  type FenceRequest,
  type FenceRowOperations,
  type Lock,
  type LockOperations,
  type Operation,
  operation,
  type ReleaseRequest,
} from '../../sql-session/operations.js'
import { isPreparedStatementError, isServerLimit } from '../errors.js'
import { AWAIT_STANDBY } from '../replication.js'
import { describeLocked, fenceTable, isLockTimeout, LOCK_WAIT_MS } from './fences.js'
import type { Settings } from './options.js'
import { describeSharedSession, sharedSessionError } from './poolers.js'
import type { PostgresServerInfo } from './server-info.js'
import { encodeName, setName } from './session-name.js'

/** A queue ticket: the server's time in milliseconds, truncated to 31 bits. It is never 0, which means no ticket. */
export const TICKET = 'greatest((extract(epoch from clock_timestamp()) * 1000)::bigint & 2147483647, 1)'
/** Sorts queue entries by ticket, allowing for wraparound. The time must be the same for every row. */
export const ARRIVAL_ORDER = `(objid::bigint - (select ${TICKET}) + 1073741824) & 2147483647, pid`
export const MICROSECONDS = '(extract(epoch from clock_timestamp()) * 1000000)::bigint'

export const LOCKS = `locks as materialized (
  select classid, objid, objsubid, pid, mode from pg_locks
  where locktype = 'advisory' and granted
    and database = (select oid from pg_database where datname = current_database())
)`
/** The queue entries among `locks`. */
const ENTRIES = 'entries as materialized (select classid, objid, pid from locks where objsubid = 2)'
export const LOCK_ID = '((classid::bigint << 32) | objid::bigint)'
/**
 * The process that holds the lock `id`, as text, or null. The subquery is uncorrelated, so `locks` is scanned at most
 * once per statement rather than once per request. `is true` makes the planner hash the requested IDs.
 */
const HOLDER = `((select jsonb_object_agg(${LOCK_ID}::text, pid) from locks
  where objsubid = 1 and (${LOCK_ID} in (select unnest($1::bigint[]))) is true) ->> id::text)`
/** Whether a session that is acquiring `id` is waiting for another lock. Its attempt may fail, so it is no holder. */
const IS_BLOCKED = `(id | 1) in (select ${LOCK_ID} from locks
  where objsubid = 1 and mode = 'ExclusiveLock' and (pid in (select pid from pg_locks where not granted)) is true)`

/** The number of token rows in the fence table. Updates for keys that share a row are serialized. */
const BUCKETS = 64
export const BUCKET = `((id >> 1) & ${BUCKETS - 1})::smallint`

/**
 * A promoted standby may lack the latest tokens and have a slow clock, so each timeline adds 2^36 µs (19 hours).
 * Tokens then stay below 2^53, the limit of exact integers in JavaScript and Lua, for about 100,000 promotions.
 */
export const TIMELINE_BITS = 36n

/**
 * NOTIFY makes a commit wait for the disk. Notifications need no durability, so their transactions skip the wait,
 * unless an earlier part of the statement has written something: a renewal must still wait for the standby.
 */
export const ASYNC_COMMIT = `case when pg_current_xact_id_if_assigned() is null
  then set_config('synchronous_commit', 'off', true) else '' end`

/**
 * A release must not notify a queue entry that its own statement removes. It comes late, because it can fail, and
 * because {@link ASYNC_COMMIT} must follow the check.
 */
const EXPRESSIONS = {
  leave: { order: 0 },
  check: { order: 1, isRepeatable: true },
  inspect: { order: 2, isRepeatable: true },
  release: { order: 3 },
  pass: { order: 4 },
}
const NAME_PREFIX = 'holdfast '

/** Each combination is prepared under its own name. */
export function combine(expressions: readonly Statement[]): Statement {
  const values: string[] = []
  const columns = expressions.map(({ text, values: own = [] }) => {
    const offset = values.length
    values.push(...own)
    return `(${offset === 0 ? text : text.replace(/\$(\d+)/g, (_, number) => `$${Number(number) + offset}`)})`
  })
  const names = expressions.map(({ name = '' }) => name.slice(NAME_PREFIX.length))
  return { name: NAME_PREFIX + names.join(' '), text: `select ${columns.join(', ')}`, values }
}

export interface BatchStatement<Request, Result> {
  readonly name: string
  /** The request fields to send, with their SQL types. The first must be `id`. */
  readonly columns: readonly (readonly [field: keyof Request & string, type: string])[]
  /** Builds the SQL. `requests` is a FROM item that has the columns and the row number `i`. */
  sql(requests: string): string
  decode(line: string): Result
  /** Releases the locks that a failed statement may have taken. Its parameter is the array of IDs. */
  readonly undo?: string
  readonly expression?: Expression
  readonly isUrgent?: boolean
  readonly maxBatchSize?: number
}

/** With `backendPid`, the statement does nothing if a pooler routes it to another backend, and the session ends. */
export function defineOperation<Request, Result>(
  statement: BatchStatement<Request, Result>,
  backendPid?: number,
): Operation<Request, Result> {
  const { name, columns, sql, decode, undo, expression, isUrgent = false, maxBatchSize } = statement
  const arrays = columns.map(([, type], index) => `$${index + 1}::${type}[]`).join(', ')
  const rows = `unnest(${arrays}) with ordinality as t (${columns.map(([field]) => field).join(', ')}, i)`
  const isPinned = backendPid !== undefined
  // The ID is a parameter, because on another backend the statement may have been prepared by another client.
  const text = sql(isPinned ? `(select * from ${rows} where pg_backend_pid() = $${columns.length + 1}::int) t` : rows)
  const properties = { isExpression: expression !== undefined, isUrgent, ...(maxBatchSize && { maxBatchSize }) }
  return operation(properties, async (session, requests) => {
    const values = columns.map(([field]) => `{${requests.map((request) => request[field]).join(',')}}`)
    if (isPinned) values.push(String(backendPid))
    try {
      const reply = await session.run({ name: NAME_PREFIX + name, text, values, ...(expression && { expression }) })
      if (isPinned && reply === '') throw endSharedSession(session)
      const lines = reply.split('\n')
      if (lines.length !== requests.length) throw invalidResponseError(session.location, reply)
      return lines.map(decode)
    } catch (error) {
      if (isPreparedStatementError((error as Error).cause)) throw endSharedSession(session)
      // Session-level locks survive the rollback of the statement that took them.
      if (undo && !session.hasEnded)
        await session.run({ text: undo, values: values.slice(0, 1) }).catch((cause) => session.end(cause))
      throw error
    }
  })
}

function endSharedSession(session: Executor): Error {
  const evidence = 'a statement reached another backend'
  session.end(new Error(describeSharedSession(evidence)))
  return sharedSessionError(session.location, evidence)
}

const invalidResponseError = (location: string, reply: string): StoreError =>
  new StoreError(`${location}: invalid response ${quoteInput(reply)}; check that the server is PostgreSQL`, 'unknown')

export const ID = ['id', 'bigint'] as const
export const QUEUE_ID = ['queueId', 'int'] as const
export const FLOOR = ['floor', 'bigint'] as const

/** Reserves `step` tokens, ending with `fence`, in each bucket of the `attempts` that `got` their lock. */
export const raiseTokens = (table: string, timeline: number): string => `raised as (
  insert into ${table} as f (bucket, step, fence)
  select bucket, count(*), greatest(${MICROSECONDS} + ${BigInt(timeline) << TIMELINE_BITS}, max(floor) - 1) + count(*)
  from (select ${BUCKET} as bucket, floor from attempts where got) wanted group by bucket order by bucket
  on conflict (bucket) do update
  set step = excluded.step, fence = greatest(f.fence, excluded.fence - excluded.step) + excluded.step
  returning bucket, step, fence
)`

/**
 * Takes each lock that is free, provided that no other session is queued for it.
 *
 * The same transaction durably raises the token to `max(stored + 1, clock, floor)`. Rows are locked in order, so
 * concurrent batches cannot deadlock. That write waits for a synchronous standby; without it, `awaitStandby` does.
 */
const acquire = (
  table: string,
  timeline: number,
  isFenced: boolean,
  awaitStandby: string,
): BatchStatement<AcquireRequest, AcquireResult | 'blocked'> => ({
  name: 'acquire',
  columns: [ID, FLOOR, ['wantsHolder', 'boolean'], ['label', 'text']],
  sql(requests) {
    const attempts = `${LOCKS}, attempts as materialized (
        select i, id, floor, wantsHolder, case when label is not null then ${setName('label')} end,
          case when pg_try_advisory_xact_lock(id | 1)
          then pg_try_advisory_lock(id) else false end as got
        from ${requests}
      )`
    const holder = `'h ' || coalesce(case when wantsHolder
      then (select application_name from pg_stat_activity where pid = ${HOLDER}::int) end, '')`
    if (!isFenced)
      return `with ${attempts}
          select string_agg(case when got then 'g 0' else ${holder} end, E'\\n' order by i)
            || case when bool_or(got) then ${awaitStandby} else '' end
          from attempts`
    return `with ${attempts}, ${raiseTokens(table, timeline)}
      select string_agg(case when got then 'g ' || fence - step + number
        when case when wantsHolder then ${IS_BLOCKED} end then 'b' else ${holder} end, E'\\n' order by i)
      from (
        select i, id, got, wantsHolder, row_number() over (partition by ${BUCKET}, got order by i) as number
        from attempts
      ) numbered
      left join raised on got and bucket = ${BUCKET}`
  },
  decode(line) {
    if (line.startsWith('g ')) return { kind: 'granted', fence: BigInt(line.slice(2)) }
    return line === 'b' ? 'blocked' : { kind: 'held', holder: line.slice(2) }
  },
  undo: 'select count(pg_advisory_unlock(id)) from unnest($1::bigint[]) as t (id)',
})

/** The session is named before it takes a lock, so the batch's first row carries the label of its last request. */
function withLatestLabel(requests: readonly AcquireRequest[]): AcquireRequest[] {
  const latest = requests.at(-1)?.label
  const first = latest === undefined ? 'null' : encodeName(latest)
  return requests.map((request, index) => ({ ...request, label: index === 0 ? first : 'null' }))
}

/** Notifies the first waiter among `entries`, if any. */
const NOTIFY_FIRST = `coalesce((
  select case when ${ASYNC_COMMIT} is not null
    and pg_notify('holdfast_' || pid, 'turn ' || id || ' ' || objid) is not null then ' notified' end
  from (select pid, objid from entries where classid = queueId::oid order by ${ARRIVAL_ORDER} limit 1) first), '')`

/** Releases each lock and notifies its first waiter, if any. */
const release: BatchStatement<ReleaseRequest, boolean> = {
  name: 'release',
  expression: EXPRESSIONS.release,
  columns: [ID, QUEUE_ID, ['hasLocalWaiters', 'boolean']],
  sql: (requests) => `with ${LOCKS}, ${ENTRIES}, freed as materialized (
      select i, id, queueId, pg_advisory_unlock(id) as was_held,
        hasLocalWaiters or not pg_try_advisory_xact_lock(id | 1) as awaited
      from ${requests}
    )
    select string_agg(case when was_held then 'y' else 'n' end || case when awaited then ${NOTIFY_FIRST}
      else '' end, E'\\n' order by i)
    from freed`,
  decode: (line) => line.startsWith('y'),
}

/** Takes no lock of its own, so it works when the lock table is full. Waiters notice at their next poll. */
const unlock: BatchStatement<ReleaseRequest, boolean> = {
  name: 'unlock',
  columns: [ID],
  sql: (requests) => `select string_agg(pg_advisory_unlock(id)::text, E'\\n') from ${requests}`,
  // The failed release may already have freed some of the locks.
  decode: () => true,
}

/** A check reads the server's whole lock table, however few locks it concerns. */
export const MAX_CHECKS = 16_384

export const OWN_LOCKS = `select ${LOCK_ID} as held from pg_locks
  where locktype = 'advisory' and objsubid = 1 and granted and pid = pg_backend_pid()`

const check = (awaitStandby: string): BatchStatement<Lock, boolean> => ({
  name: 'check',
  expression: EXPRESSIONS.check,
  isUrgent: true,
  maxBatchSize: MAX_CHECKS,
  columns: [ID],
  sql: (requests) => `with mine as materialized (${OWN_LOCKS})
    select string_agg(case when id in (select held from mine) then 'y' else 'n' end, E'\\n' order by i)
      || ${awaitStandby}
    from ${requests}`,
  decode: (line) => line === 'y',
})

const raiseFence = (table: string): BatchStatement<FenceRequest, void> => ({
  name: 'raise',
  columns: [ID, FLOOR],
  sql: (requests) => `with raised as (
      insert into ${table} as f (bucket, step, fence)
      select ${BUCKET} as bucket, 0, max(floor) from ${requests} group by 1 order by 1
      on conflict (bucket) do update set fence = greatest(f.fence, excluded.fence)
    )
    select string_agg('y', E'\\n') from unnest($1::bigint[])`,
  decode: () => {},
})

const fenceRows = (schema: string): FenceRowOperations => ({
  lockWaitMs: LOCK_WAIT_MS,
  bucketOf: (id) => Number((BigInt(id) >> 1n) & BigInt(BUCKETS - 1)),
  describeLocked: (bucket) => describeLocked(schema, bucket),
  async isLocked(session, buckets) {
    const rows = `select bucket from ${fenceTable(schema)} where bucket in (${[...new Set(buckets)].join()})`
    const text = `select ${ASYNC_COMMIT}; with free as materialized (${rows} for update skip locked)
      ${rows} and bucket not in (select bucket from free)`
    try {
      const locked = new Set((await session.query({ text })).rows.flat().map(Number))
      return buckets.map((bucket) => locked.has(bucket))
    } catch (error) {
      // The write reports any other problem.
      return buckets.map(() => isLockTimeout(error))
    }
  },
})

/** Creates the operations for a session. An unknown timeline counts as the first. */
export function lockOperations(
  { pid, timeline, canAwaitStandby }: PostgresServerInfo,
  { isFenced, schema, pooler }: Settings,
): LockOperations {
  const table = fenceTable(schema)
  const backendPid = pooler ? pid : undefined
  // The server checks the privilege even if the function is not called.
  const awaitStandby = canAwaitStandby ? AWAIT_STANDBY : "''"
  const releaseAndNotify = defineOperation(release, backendPid)
  const unlockOnly = defineOperation(unlock, backendPid)
  const acquireOrBlock = defineOperation(acquire(table, timeline ?? 1, isFenced, awaitStandby), backendPid)
  const raise = defineOperation(raiseFence(table))
  const locked = ({ location }: Executor, cause?: unknown) =>
    Promise.reject(new FenceTableLockedError(location, describeLocked(schema), { cause }))
  const explain = (session: Executor) => (error: unknown) =>
    isLockTimeout(error) ? locked(session, error) : Promise.reject(error)
  return {
    acquire: (session, requests) =>
      acquireOrBlock(session, withLatestLabel(requests)).then(
        (results) => results.map((result) => (result === 'blocked' ? locked(session) : (result as AcquireResult))),
        explain(session),
      ),
    check: defineOperation(check(awaitStandby), backendPid),
    release: operation({ isExpression: true }, (session, requests) =>
      releaseAndNotify(session, requests).catch((error: unknown) => {
        if (!isServerLimit(error)) throw error
        return unlockOnly(session, requests)
      }),
    ),
    raiseFence: (session, requests) => raise(session, requests).catch(explain(session)),
    fenceRows: isFenced ? fenceRows(schema) : null,
  }
}

/**
 * Adds an entry to the end of a wait queue, and reports whether the key has become free. Transaction locks first
 * reserve room for the whole batch, because session locks would survive an overflow of the lock table.
 */
export const joinQueue = defineOperation<Lock, { readonly ticket: number; readonly isFree: boolean }>({
  name: 'join',
  columns: [ID, QUEUE_ID],
  sql: (requests) => `with ${LOCKS}, tickets as materialized (
      select i, id, queueId, ${TICKET}::int as ticket from ${requests}
    )
    select string_agg(
      case when pg_try_advisory_lock_shared(queueId, ticket) and pg_advisory_lock_shared(id | 1) is not null
      then ticket || case when ${HOLDER} is not null then '' else ' free' end end, E'\\n' order by i)
    from tickets where (
      select count(pg_try_advisory_xact_lock_shared(queueId, ticket)) + count(pg_advisory_xact_lock_shared(id | 1))
      from tickets) > 0`,
  decode: (line) => ({ ticket: Number.parseInt(line, 10), isFree: line.endsWith(' free') }),
})

export const leaveQueue = defineOperation<Lock & { readonly ticket: number }, void>({
  name: 'leave',
  expression: EXPRESSIONS.leave,
  columns: [ID, QUEUE_ID, ['ticket', 'int']],
  sql: (requests) => `select string_agg(
      pg_advisory_unlock_shared(queueId, ticket)::text || pg_advisory_unlock_shared(id | 1), E'\\n' order by i)
    from ${requests}`,
  decode: () => {},
})

/** The server does not show how often a lock is held. */
const CLEAR_QUEUES = `with recursive ${LOCKS}, tickets as (
    select classid::int as queue, objid::int as ticket from locks
    where objsubid = 2 and pid = pg_backend_pid() and classid = any($2::oid[])
    union all select * from tickets where pg_advisory_unlock_shared(queue, ticket)
  ), markers as (
    select unnest($1::bigint[]) as id union all select id from markers where pg_advisory_unlock_shared(id | 1)
  )
  select (select count(*) from tickets) + (select count(*) from markers)`

/** Removes all of the session's entries from the queues. Unlike `leaveQueue`, it is safe to repeat. */
export const clearQueues: Operation<Lock, void> = async (session, locks) => {
  const values = [`{${locks.map(({ id }) => id)}}`, `{${locks.map(({ queueId }) => queueId)}}`]
  await session.run({ text: CLEAR_QUEUES, values })
  return locks.map(() => undefined)
}

/** Follows `leaveQueue`. If the key is free, its release may have notified the waiter that has left. */
export const passTurn = defineOperation<Lock, void>({
  name: 'pass',
  expression: EXPRESSIONS.pass,
  columns: [ID, QUEUE_ID],
  sql: (requests) => `with ${LOCKS}, ${ENTRIES}
    select string_agg(case when ${HOLDER} is null then ${NOTIFY_FIRST} else '' end, E'\\n') from ${requests}`,
  decode: () => {},
})

export interface QueuePosition {
  readonly ticket: number
  readonly pid: number
}

export interface LockState {
  /** The holder's backend process ID, or `null` if the lock is free. */
  readonly holderPid: number | null
  /** The queue entries of all sessions, unsorted. */
  readonly waiters: readonly QueuePosition[]
}

export const inspectLock = defineOperation<Lock, LockState>({
  name: 'inspect',
  expression: EXPRESSIONS.inspect,
  columns: [ID, QUEUE_ID],
  sql: (requests) => `with ${LOCKS}, ${ENTRIES}
    select string_agg(coalesce(${HOLDER}, '-') || coalesce((
      select string_agg(' ' || objid || ':' || pid, '') from entries where classid = queueId::oid
    ), ''), E'\\n' order by i)
    from ${requests}`,
  decode(line) {
    const [holder, ...entries] = line.split(' ')
    const waiters = entries.map((entry) => {
      const [ticket = 0, pid = 0] = entry.split(':').map(Number)
      return { ticket, pid }
    })
    return { holderPid: holder === '-' ? null : Number(holder), waiters }
  },
})
