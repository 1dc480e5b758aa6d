/** The names of the options that each call of the core accepts, from the lists with which it validates them. */

import { ADOPT_OPTIONS } from '../../../src/core/adopt.js'
import { CHECK_OPTIONS } from '../../../src/core/check/check.js'
import { ACQUIRE_OPTIONS, LEASES_OPTIONS, TRY_OPTIONS } from '../../../src/core/options.js'
import { PROGRESS_FIELDS } from '../../../src/core/progress.js'
import { CLEAR_HISTORY_OPTIONS } from '../../../src/jobs/clear.js'
import { PAUSE_OPTIONS, TRIGGER_OPTIONS } from '../../../src/jobs/control/operations.js'
import { STOP_OPTIONS } from '../../../src/jobs/control/stop.js'
import { HISTORY_OPTIONS } from '../../../src/jobs/queries.js'
import { ONCE_OPTIONS } from '../../../src/jobs/run/once.js'
import { NEXT_RUNS_OPTIONS } from '../../../src/jobs/schedule/next-runs.js'
import { SCHEDULE_OPTIONS } from '../../../src/jobs/schedule/options.js'
import { REVOKE_OPTIONS } from '../../../src/leases.js'
import { DISTRIBUTE_OPTIONS } from '../../../src/patterns/distribution/options.js'
import { ELECT_OPTIONS } from '../../../src/patterns/election/election.js'
import { LEADERS_OPTIONS } from '../../../src/patterns/election/leaders.js'
import { READ_WRITE_OPTIONS } from '../../../src/patterns/read-write/read-write.js'
import { SEMAPHORE_OPTIONS } from '../../../src/patterns/semaphore/semaphore.js'

export const OPTION_NAMES = {
  createLeases: LEASES_OPTIONS,
  /** Also `run`, `runAll`, `runMany` and their variants. */
  acquire: ACQUIRE_OPTIONS,
  /** Also `tryRun`. */
  tryAcquire: TRY_OPTIONS,
  adopt: ADOPT_OPTIONS,
  check: CHECK_OPTIONS,
  once: ONCE_OPTIONS,
  schedule: SCHEDULE_OPTIONS,
  nextRuns: NEXT_RUNS_OPTIONS,
  pauseJob: PAUSE_OPTIONS,
  triggerJob: TRIGGER_OPTIONS,
  stopJob: STOP_OPTIONS,
  /** Also `jobs`. */
  history: HISTORY_OPTIONS,
  clearHistory: CLEAR_HISTORY_OPTIONS,
  reportProgress: PROGRESS_FIELDS,
  elect: ELECT_OPTIONS,
  distribute: DISTRIBUTE_OPTIONS,
  leaders: LEADERS_OPTIONS,
  semaphore: SEMAPHORE_OPTIONS,
  readWrite: READ_WRITE_OPTIONS,
  revoke: REVOKE_OPTIONS,
  /** `close()` has no list, because it ignores other names. A test compares these with `CloseOptions`. */
  close: ['drainMs', 'acceptCalls'],
} satisfies Record<string, readonly string[]>
