/** The SQL of the table store. `docs/internals/formats/sql-table.md` explains the locking. */

import { quoteSchema } from '../schema.js'

/** Unlike `now()`, this advances while a statement waits for a lock. */
const NOW = 'clock_timestamp()'
const fromNow = (ms: string) => `${NOW} + ${ms}::float8 * interval '1 millisecond'`
const msBetween = (from: string, to: string) => `ceil(date_part('epoch', ${to} - ${from}) * 1000)`
const bytes = (n: number) => `decode($${n}::text, 'hex')`
const array = (n: number) => `string_to_array($${n}::text, ',')`

/** Makes this commit durable whatever the session's default, without weakening a stricter setting. */
const DURABLE = `case when current_setting('synchronous_commit') in ('off', 'local')
  then set_config('synchronous_commit', 'on', true) end`
const XID = 'pg_current_xact_id()::text'

/** If a crash undoes a release, the key stays locked until it expires. That is acceptable only for short leases. */
const RELEASE_COMMIT = `case when expires_at < ${NOW} + interval '1 minute'
  then set_config('synchronous_commit', 'off', true) else ${DURABLE} end`

const HOLDING = `json_build_object(
  'id', encode(id, 'hex'), 'namespace', encode(namespace, 'hex'), 'name', encode(name, 'hex'),
  'label', encode(label, 'hex'), 'fence', fence::text,
  'state', case when owner is null then 'kept' when revoked then 'revoked' else 'held' end,
  'heldForMs', ${msBetween('granted_at', NOW)}, 'remainingMs', ${msBetween(NOW, 'expires_at')})::text as result`

/**
 * The snapshot is only trusted to refuse. Both upserts work on the latest row versions, and the lock on the counter
 * lasts until the commit, so grants of a key commit in the order of their fencing tokens.
 *
 * Parameters: ID, owner, duration, fence floor, namespace, name, label.
 */
const acquire = (leases: string, fences: string) => `with holder as (
  select label, expires_at from ${leases}
  where id = ${bytes(1)} and expires_at > ${NOW} and (revoked or owner is distinct from ${bytes(2)})
), counter as (
  insert into ${fences} as f (bucket, fence)
  select get_byte(${bytes(1)}, 0), greatest($4::text::bigint, (date_part('epoch', ${NOW}) * 1000000)::bigint)
  where not exists (select from holder)
  on conflict (bucket) do update set fence = greatest(f.fence + 1, excluded.fence)
  returning fence
), granted as (
  insert into ${leases} as l (id, owner, expires_at, fence, namespace, name, label, revoked, granted_at)
  select ${bytes(1)}, ${bytes(2)}, ${fromNow('$3::text')}, fence, ${bytes(5)}, ${bytes(6)},
    nullif(${bytes(7)}, ''), false, ${NOW} from counter
  on conflict (id) do update set owner = excluded.owner, label = excluded.label, revoked = false,
    fence = case when l.owner = excluded.owner and l.expires_at > ${NOW} then l.fence else excluded.fence end,
    granted_at = case when l.owner = excluded.owner and l.expires_at > ${NOW} then l.granted_at else ${NOW} end,
    expires_at = greatest(l.expires_at, ${fromNow('$3::text')})
  where l.expires_at <= ${NOW} or (l.owner = excluded.owner and not l.revoked)
  returning json_build_array('granted', fence::text, ${XID}, ${DURABLE})::text as result
)
select result from granted union all
select json_build_array('held', encode(label, 'hex'), ${msBetween(NOW, 'expires_at')})::text from holder`

/**
 * Locks the rows first and in a fixed order. A plain UPDATE would read the clock before waiting for a lock, and could
 * revive a lease that expired during the wait.
 *
 * Parameters: lists of IDs, owners, fencing tokens and durations.
 */
const renew = (leases: string) => `with locked as materialized (
  select l.id, l.expires_at, r.ms, r.i, case
    when l.owner is null then 'missing'
    when l.owner <> decode(r.owner, 'hex') or l.fence::text <> r.fence then 'taken'
    when l.revoked then 'revoked' else 'renewed' end as outcome
  from unnest(${[1, 2, 3, 4].map(array).join(', ')}) with ordinality r(id, owner, fence, ms, i)
  join ${leases} l on l.id = decode(r.id, 'hex')
  order by l.id for update of l
), live as materialized (
  select * from locked where expires_at > ${NOW}
), renewed as (
  update ${leases} l set expires_at = greatest(l.expires_at, ${fromNow('live.ms')})
  from live where l.id = live.id and outcome = 'renewed' returning i, outcome
)
select json_build_array(i, outcome, ${XID}, ${DURABLE})::text as result
from (select * from renewed union all select i, outcome from live where outcome <> 'renewed') outcomes`

/** Parameters: lists of IDs, owners and floors. */
const raiseFloors = (leases: string, fences: string) => `insert into ${fences} as f (bucket, fence)
select get_byte(l.id, 0), max(r.floor::bigint) from unnest(${[1, 2, 3].map(array).join(', ')}) r(id, owner, floor)
join ${leases} l on l.id = decode(r.id, 'hex') and l.owner = decode(r.owner, 'hex')
where not exists (select from ${fences} where bucket = get_byte(l.id, 0) and fence >= r.floor::bigint)
group by 1 order by 1
on conflict (bucket) do update set fence = greatest(f.fence, excluded.fence)
returning json_build_array(${XID}, ${DURABLE})::text as result`

export function tableStatements(schema: string) {
  const leases = `${quoteSchema(schema)}.leases`
  const fences = `${quoteSchema(schema)}.lease_fences`
  const owned = `id = ${bytes(1)} and owner = ${bytes(2)}`
  const isLive = `expires_at > ${NOW}`
  const revocation = `where id = ${bytes(1)} and ${isLive}
    returning json_build_array(${XID}, ${DURABLE})::text as result`
  return {
    acquire: acquire(leases, fences),
    renew: renew(leases),
    raiseFloors: raiseFloors(leases, fences),
    release: `delete from ${leases} where ${owned}
      returning json_build_array(${isLive}, ${RELEASE_COMMIT})::text as result`,
    keep: `update ${leases} set owner = null, expires_at = ${fromNow('$3::text')} where ${owned} and ${isLive}
      returning json_build_array(true, ${DURABLE})::text as result`,
    read: `select ${HOLDING} from unnest(${array(1)}) hex join ${leases} on id = decode(hex, 'hex') where ${isLive}`,
    list: `select ${HOLDING} from ${leases}
      where namespace = ${bytes(1)} and substr(name, 1, length(${bytes(2)})) = ${bytes(2)} and ${isLive}`,
    revoke: `update ${leases} set revoked = true ${revocation}`,
    free: `delete from ${leases} ${revocation}`,
    prune: `delete from ${leases} where id = any(array(
        select id from ${leases} where expires_at <= ${NOW} limit $1::text::int for update skip locked))
      returning 'true'::text as result`,
  }
}
