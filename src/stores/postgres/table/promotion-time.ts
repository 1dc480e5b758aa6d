/**
 * Stores a time by which the server had been promoted, in bucket -2 of the counter table. The time is in the high bits,
 * in ms. The low bits are those of a stamp, which is no longer valid after the next promotion or in a restored dump.
 * The value is negated, because users take the table's maximum for the highest token.
 */

import { LONGEST_WAIT_MS } from '../../shared/promotion-wait.js'
import { stamp, TIMELINE } from '../promotions.js'

const STAMP_BITS = 21
const lowBits = (value: string) => `(${value} & ${2 ** STAMP_BITS - 1})`
const toMs = (time: string) => `floor(date_part('epoch', ${time}) * 1000)::bigint`

export const CLOCK_MS = toMs('clock_timestamp()')
const earliest = (times: readonly string[]) => toMs(`least(${['clock_timestamp()', ...times].join(', ')})`)

/**
 * A restored row can have its old `xmin` by chance, so the stamp also covers that of bucket -1, which was written
 * earlier. After a restore, it is the same or later.
 */
const checkBits = (fences: string, timeline: string, xid: string) =>
  lowBits(stamp(timeline, `${xid}, (select xmin from ${fences} where bucket = -1)`))

/** A time in the future is replaced, or a clock that was set back would prolong the wait without limit. */
const isValid = (fences: string, timeline: string) =>
  `${lowBits('-f.fence')} = ${checkBits(fences, timeline, 'f.xmin')} and -f.fence >> ${STAMP_BITS} <= ${CLOCK_MS}`

const STARTED = 'pg_postmaster_start_time()'

/**
 * The server's start if that is recent and it was a standby until then, or else 0. Such a takeover keeps the timeline.
 * It replays WAL, as the start after a crash does, but only a crash resets the statistics. PostgreSQL 14 resets them
 * in both cases, so there a crash counts too.
 */
export const RESTARTED_AS_PRIMARY = `case
  when ${STARTED} not between clock_timestamp() - interval '${LONGEST_WAIT_MS} ms' and clock_timestamp()
    or pg_last_wal_replay_lsn() is null then 0
  when current_setting('server_version_num')::int < 150000 or pg_stat_get_bgwriter_stat_reset_time() < ${STARTED}
  then ${toMs(STARTED)} else 0 end`

/** The stored time or a later `restart`, 0 if there is neither, or null if `recordPromotionTime` must run. */
export const promotedBy = (fences: string, timeline: string, restart: string): string => `case
  when ${timeline} = 1 then ${restart} else (select greatest(-fence >> ${STAMP_BITS}, ${restart})
    from ${fences} f where bucket = -2 and ${isValid(fences, timeline)}) end`

/**
 * Times that follow the promotion. A server that has replayed nothing was a primary when it started, and only a primary
 * writes a checkpoint on its own timeline. The time of a checkpoint is in whole seconds. The WAL writer starts when
 * recovery ends, but only a role that can read all statistics sees it.
 */
export const LATER_TIMES = [
  'case when pg_last_wal_replay_lsn() is null then pg_postmaster_start_time() end',
  `(select checkpoint_time + interval '1 second' from pg_control_checkpoint() where timeline_id = ${TIMELINE})`,
  "(select min(backend_start) from pg_stat_activity where backend_type = 'walwriter')",
]

/** Stores the earliest of the present and `laterTimes`. `$1` is 2, and `setUp` is a condition that is always true. */
export const recordPromotionTime = (fences: string, setUp: string, laterTimes: readonly string[]): string =>
  `insert into ${fences} as f (bucket, fence)
  select -$1::text::int, -(${earliest(laterTimes)} << ${STAMP_BITS})
    - ${checkBits(fences, TIMELINE, 'pg_current_xact_id()::xid')}
  where ${TIMELINE} > 1 and ${setUp}
  on conflict (bucket) do update set fence = excluded.fence where not (${isValid(fences, TIMELINE)})`
