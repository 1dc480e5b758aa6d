import type { LazyAbortController } from '../../util/cancellation.js'
import type { RunDetails } from '../run/recorder.js'
import type { HistoryView } from './history-view.js'
import type { Registrar } from './registrar.js'
import type { Schedule } from './schedule.js'
import type { Skips } from './skips.js'

/** The settings and the parts that the tasks of one schedule share. */
export interface ScheduleContext extends Schedule {
  readonly history: HistoryView
  readonly registrar: Registrar
  readonly skips: Skips
  /** Aborts after the schedule's last run, which can outlast `stopped`, or when the `Leases` closes. */
  readonly ended: LazyAbortController
  /** What the records of all its runs have in common. */
  readonly recording: Pick<RunDetails, 'request' | 'recordErrors' | 'neverSkips' | 'unsavedEnds' | 'onSaved'>
}
