/**
 * Keeps tokens rising through a promotion while a counter is ahead of the clock, where the timeline's offset has no
 * effect. A floor puts it there, and so do `pg_dump` and `pg_upgrade`, which return to the first timeline.
 */

import { MAX_SKIPS, SKIPPED_TOKENS } from '../sql-table/promotions.js'

const MAX_BIGINT = 2n ** 63n - 1n

/** Unlike the timeline of `pg_control_checkpoint()`, this changes at the moment of a promotion. */
export const TIMELINE = `case when not pg_is_in_recovery()
  then ('x' || substr(pg_walfile_name(pg_current_wal_lsn()), 1, 8))::bit(32)::int end`

/**
 * A nonzero integer that marks a row as written by transaction `xid` on this timeline. Timeline numbers recur after a
 * migration, but a restored row has another `xmin`, and an upgraded server has another major version.
 */
export const stamp = (timeline: string, xid = 'pg_current_xact_id()::xid'): string =>
  `(hashtext(concat_ws(' ', ${timeline}, ${xid}, current_setting('server_version_num')::int / 10000)) | 1)`

/**
 * Runs `record`, an upsert of the stamp. If it writes, the counters skip the tokens that the former primary may have
 * issued. A later timeline skips more, in case that primary's own skip was not replicated. Counters that would stay
 * below `clock` are left alone, and the others are locked in the order that grants use.
 */
export function skipTokens(table: string, record: string, timeline: string, clock: string): string {
  const skip = `least(${timeline} - 1, ${MAX_SKIPS})::bigint * ${SKIPPED_TOKENS}`
  return `with recorded as (${record} returning 1)
    update ${table} set fence = fence + ${skip} where bucket = any(array(
      select bucket from ${table} where bucket >= 0 and exists(select from recorded)
        and fence between ${clock} - ${skip} and ${MAX_BIGINT} - 2 * ${skip}
      order by bucket for update))`
}
