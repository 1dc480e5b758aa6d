import { isDate } from 'node:util/types'
import { systemEnvironment } from '../../runtime/environment.js'
import type { AllowUndefined } from '../../util/allow-undefined.js'
import * as check from '../../util/validate.js'
import { Calendar } from './calendar.js'

/** The options of `nextRuns()`. */
export interface NextRunsOptions {
  /** An expression or an interval, as for `schedule()`. */
  readonly cron: string
  /** An IANA name. Default: the zone after `CRON_TZ=` in `cron`, or `'UTC'`, whatever the zone of the host. */
  readonly timeZone?: string
  /** How many times to return. Default 1. At most 1,000. */
  readonly count?: number
  /** The times are later than this one, which must be in the years 1970 to 2199. Default: now. */
  readonly after?: Date
}

export const NEXT_RUNS_OPTIONS = ['cron', 'timeZone', 'count', 'after']
const MAX_COUNT = 1_000
const MAX_AFTER = Date.UTC(2200, 0)

/**
 * Returns the next times that `schedule()` would plan for an expression, in order. It needs no store, and refuses the
 * same expressions and zones as `schedule()`, so you can check a schedule that a user has entered.
 *
 * The times do not include `jitterMs`. A cron expression has none after the year 9999, so a very rare one can give
 * fewer than `count`.
 * @throws {RangeError} if the expression or the time zone is invalid or ambiguous.
 * @example
 * ```ts
 * import { nextRuns } from 'holdfast/cron'
 *
 * const nightly = { cron: '30 2 * * *', timeZone: 'Europe/Berlin' }
 * for (const time of nextRuns({ ...nightly, count: 3 }))
 *   console.log(time.toISOString())
 * ```
 */
export function nextRuns(options: AllowUndefined<NextRunsOptions>): Date[] {
  if (typeof options !== 'object' || options === null)
    throw new TypeError("nextRuns: pass the expression in the options, as in nextRuns({ cron: '@daily' })")
  check.knownOptions('nextRuns', options, NEXT_RUNS_OPTIONS)
  const { cron, timeZone, count = 1, after = new Date(systemEnvironment().clock.wall()) } = options
  check.integer('count', count, [1, MAX_COUNT])
  if (!isDate(after)) throw new TypeError(`after must be a Date, but got ${check.describeValue(after)}`)
  const from = after.getTime()
  if (!(from >= 0 && from < MAX_AFTER))
    throw new RangeError(`after must be in the years 1970 to 2199, but got ${after.toJSON() ?? 'an invalid Date'}`)
  const calendar = Calendar.of(cron, timeZone, from)
  calendar.assertUnambiguous(from)
  return calendar.nextTimes(from, count)
}
