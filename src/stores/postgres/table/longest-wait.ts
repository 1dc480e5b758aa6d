/**
 * Stores the longest wait after a promotion that a lease has needed, in bucket -3 of the counter table. The value is in
 * ms, and negated, because users take the table's maximum for the highest token.
 */

import { LONGEST_WAIT_MS, SHORTEST_WAIT_MS } from '../../shared/promotion-wait.js'

/** The wait of a claim whose own terms need `wait`. A claim with a wait of 0 is exempt. */
export const waitFor = (fences: string, wait: string): string => `case when ${wait} = 0 then 0
  else greatest(${wait}, (select least(-fence, ${LONGEST_WAIT_MS}) from ${fences} where bucket = -3)) end`

/**
 * A further item of a WITH clause, which records `wait` if the statement has a row in `granted`. The server runs it
 * after the rest of the statement, so its lock is always the last. It locks nothing unless the wait is a new maximum.
 */
export const recordWait = (fences: string, wait: string): string => `, longest as (
  insert into ${fences} as f (bucket, fence) select -3, -ms from (select ${wait}) needed(ms)
  where ms > ${SHORTEST_WAIT_MS} and exists (select from granted)
    and not exists (select from ${fences} where bucket = -3 and fence <= -ms)
  on conflict (bucket) do update set fence = least(f.fence, excluded.fence)
)`
