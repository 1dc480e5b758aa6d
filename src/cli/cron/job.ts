import { exactTime } from '../../display/wall-time.js'
import type { ScheduledRun, ScheduleOptions } from '../../jobs/schedule/options.js'
import type { Leftovers } from '../run/leftovers.js'
import type { Variables } from './crontab.js'

/** A job of `holdfast cron`, from its arguments or from a line of a crontab. */
export interface Job {
  readonly key: string
  readonly cron: string
  /** UTC if the user has named none. */
  readonly timeZone: string | undefined
  readonly command: readonly string[]
  /** From a crontab. The command starts in `HOME`. */
  readonly variables?: Variables
  /** From a crontab: the command's stdin. Otherwise it shares that of holdfast, and its terminal. */
  readonly input?: string
  /** From a crontab: the directory that `command` changes to. */
  readonly directory?: string | undefined
  /** Overrides `--leftovers`. */
  readonly leftovers?: Leftovers | undefined
  /** Overrides `--max-hold`. */
  readonly maxHoldMs?: number | undefined
  /** Overrides the flags of the schedule. */
  readonly schedule?: Pick<ScheduleOptions, 'retries' | 'retryDelayMs' | 'catchUpMs' | 'jitterMs' | 'skipWhileRunning'>
}

export interface JobList {
  readonly jobs: readonly Job[]
  /** The `@reboot` lines. */
  readonly startupJobs?: readonly Job[]
  readonly warnings: readonly string[]
}

/** Names a run in a message. */
export const describeRun = (key: string, { plannedAt, triggered }: Omit<ScheduledRun, 'attempt'>): string =>
  `the ${triggered ? 'triggered ' : ''}run of ${JSON.stringify(key)} for ${exactTime(+plannedAt)}`
