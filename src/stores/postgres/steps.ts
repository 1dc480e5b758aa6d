/**
 * What is asked of the server, as SQL. None of it ever blocks for a lock: a wait that ends leaves nothing behind in the server's line, and
 * holds no snapshot that others would have to wait for.
 *
 * Each statement answers several questions: their values come as one array for each column, and the answer has one line for each.
 */

/** Places in line are numbered by the server's clock, in ms, as far as 31 bits go. */
const NOW = '((extract(epoch from clock_timestamp()) * 1000)::bigint & 2147483647)'
const MICROSECONDS = '(extract(epoch from clock_timestamp()) * 1000000)::bigint'

const LOCKS = `locks as materialized (
  select classid, objid, objsubid, pid from pg_locks
  where locktype = 'advisory' and granted and database = (select oid from pg_database where datname = current_database())
)`
/** The queue entries among `locks`. */
const ENTRIES = 'entries as materialized (select classid, objid, pid from locks where objsubid = 2)'
const LOCK_ID = '((classid::bigint << 32) | objid::bigint)'
/**
 * The process that holds the lock `id`, as text, or null. The subquery is uncorrelated, so `locks` is scanned at most
 * once per statement rather than once per request. `is true` makes the planner hash the requested IDs.
 */
const HOLDER = `((select jsonb_object_agg(${LOCK_ID}::text, pid) from locks
  where objsubid = 1 and (${LOCK_ID} in (select unnest($1::bigint[]))) is true) ->> id::text)`

/** For how many numbers there is a row: keys that share one wait for each other while their fences are written. */
const BUCKETS = 64
const bucketOf = (id: string) => `((${id} >> 1) & ${BUCKETS - 1})::smallint`

/**
 * A promoted standby may lack the last fences, and its clock may be behind. So each timeline begins this much higher, in µs: 19 hours. Small enough that
 * fences stay below 2^53, which some clients and scripts take for the end of whole numbers, for a hundred thousand promotions.
 */
const TIMELINE_BITS = 36n

export interface Step {
  readonly name: string
  readonly text: string
  /** One array for each; the first is called `id`. */
  readonly columns: readonly (readonly [name: string, type: string])[]
  /** After an error: what it may have locked. Takes the first column. */
  readonly undo?: string
}

/** `unnest($1::bigint[], …) with ordinality as t (id, …, i)` */
const rows = (columns: Step['columns']) =>
  `unnest(${columns.map(([, type], index) => `$${index + 1}::${type}[]`).join(', ')}) with ordinality as t (${columns.map(([name]) => name).join(', ')}, i)`

const ID = ['id', 'bigint'] as const
const LINE = ['line', 'int'] as const

/**
 * Takes the lock if it is free and nobody else stands in line, or if it is the asker's `turn`. `g fence`, or `h` and the name that the holder's
 * session goes by.
 *
 * The fence is raised in the same transaction, which is durable when it is answered: `max(stored + 1, clock, floor)`. Rows are taken in order, so two of
 * these never wait for each other in a ring.
 */
function acquire(timeline: number, isFenced: boolean): Step {
  const columns = [ID, ['floor', 'bigint'], ['turn', 'boolean']] as const
  const offset = BigInt(timeline) << TIMELINE_BITS
  const asked = `${LOCKS}, asked as materialized (
  select i, id, floor, case when turn or pg_try_advisory_xact_lock(id | 1) then pg_try_advisory_lock(id) else false end as got
  from ${rows(columns)}
)`
  const holder = `'h ' || coalesce((select application_name from pg_stat_activity where pid = ${HOLDER}::int), '')`
  const undo = 'select count(pg_advisory_unlock(id)) from unnest($1::bigint[]) as t (id)'
  if (!isFenced) {
    const text = `with ${asked} select string_agg(case when got then 'g 0' else ${holder} end, E'\\n' order by i) from asked`
    return { name: 'acquire', columns, undo, text }
  }
  const text = `with ${asked}, raised as (
  insert into holdfast.fences as f (bucket, step, fence)
  select bucket, count(*), greatest(${MICROSECONDS} + ${offset}, max(floor) - 1) + count(*)
  from (select ${bucketOf('id')} as bucket, floor from asked where got) wanted group by bucket order by bucket
  on conflict (bucket) do update
  set step = excluded.step, fence = greatest(f.fence, excluded.fence - excluded.step) + excluded.step
  returning bucket, step, fence
)
select string_agg(case when got then 'g ' || fence - step + number else ${holder} end, E'\\n' order by i)
from (select i, id, got, row_number() over (partition by ${bucketOf('id')}, got order by i) as number from asked) answered
left join raised on got and bucket = ${bucketOf('id')}`
  return { name: 'acquire', columns, undo, text }
}

/** A notification is written to disk as if it were data. Nobody needs it there: for the rest of the transaction nothing is waited for. */
export const UNWRITTEN = "set_config('synchronous_commit', 'off', true)"

/** `y` where it was held. Tells the first in line, where there is one (`here`: in this session), that it is its turn. */
const RELEASE: Step = {
  name: 'release',
  columns: [ID, LINE, ['here', 'boolean']],
  text: `with ${LOCKS}, ${ENTRIES}, freed as materialized (
  select i, id, line, pg_advisory_unlock(id) as was, here or not pg_try_advisory_xact_lock(id | 1) as awaited
  from ${rows([ID, LINE, ['here', 'boolean']])}
)
select string_agg(case when was then 'y' else 'n' end || case when awaited then coalesce((
  select case when ${UNWRITTEN} = 'off' and pg_notify('holdfast_' || pid, 'turn ' || id || ' ' || objid) is not null then ' told' end
  from (
    select pid, objid from entries where classid = line::oid
    order by (objid::bigint - ${NOW} + 1073741824) & 2147483647, pid limit 1
  ) first), '') else '' end, E'\\n' order by i)
from freed`,
}

/** `y` where this session holds it. */
const CHECK: Step = {
  name: 'check',
  columns: [ID],
  text: `with mine as materialized (
  select (classid::bigint << 32) | objid::bigint as held from pg_locks
  where locktype = 'advisory' and objsubid = 1 and granted and pid = pg_backend_pid()
)
select string_agg(case when id in (select held from mine) then 'y' else 'n' end, E'\\n' order by i) from ${rows([ID])}`,
}

/** A place at the end of the line: its number, and `free` where nobody holds the key by then. */
const JOIN: Step = {
  name: 'join',
  columns: [ID, LINE],
  text: `with ${LOCKS}
select string_agg(case when pg_try_advisory_lock_shared(line, ticket) and pg_advisory_lock_shared(id | 1) is not null
  then ticket || case when ${HOLDER} is not null then '' else ' free' end end, E'\\n' order by i)
from (select i, id, line, ${NOW}::int as ticket from ${rows([ID, LINE])}) asked`,
}

const LEAVE: Step = {
  name: 'leave',
  columns: [ID, LINE, ['ticket', 'int']],
  text: `select string_agg(pg_advisory_unlock_shared(line, ticket)::text || pg_advisory_unlock_shared(id | 1), E'\\n' order by i)
from ${rows([ID, LINE, ['ticket', 'int']])}`,
}

/** The holder's server process, or `-`; then who stands in line, as `ticket:process`. */
const LOOK: Step = {
  name: 'look',
  columns: [ID, LINE],
  text: `with ${LOCKS}, ${ENTRIES}
select string_agg(coalesce(${HOLDER}, '-')
  || coalesce((select string_agg(' ' || objid || ':' || pid, '') from entries where classid = line::oid), ''), E'\\n' order by i)
from ${rows([ID, LINE])}`,
}

/** No later fence of the key is below this. */
const RAISE: Step = {
  name: 'raise',
  columns: [ID, ['floor', 'bigint']],
  text: `with raised as (
  insert into holdfast.fences as f (bucket, step, fence)
  select ${bucketOf('id')} as bucket, 0, max(floor) from ${rows([ID, ['floor', 'bigint']])} group by 1 order by 1
  on conflict (bucket) do update set fence = greatest(f.fence, excluded.fence)
)
select string_agg('y', E'\\n') from unnest($1::bigint[])`,
}

export type StepName = 'acquire' | 'release' | 'check' | 'join' | 'leave' | 'look' | 'raise'

/** For sessions of one timeline of the server's history. */
export const stepsOf = (timeline: number, isFenced: boolean): Readonly<Record<StepName, Step>> => ({
  acquire: acquire(timeline, isFenced),
  release: RELEASE,
  check: CHECK,
  join: JOIN,
  leave: LEAVE,
  look: LOOK,
  raise: RAISE,
})
