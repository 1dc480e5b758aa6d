/** Completes the status of a job by asking the store who holds its key. */
import type { Archive } from '../archive/format.js'
import type { Control } from '../control/format.js'
import type { SharedJobs } from '../shared.js'
import type { SideRecords } from '../side-records.js'
import type { SlotRecord } from '../slot-record.js'
import type { HistoryRecord } from './record.js'
import { isHeldBy, type JobStatus, type OpenRun, openRuns, statusOf } from './status.js'

/** Makes no further request once `signal` has aborted. */
export async function currentStatus(
  jobs: SharedJobs & { readonly sideRecords: SideRecords },
  first: HistoryRecord,
  slots: SlotRecord,
  control: Control,
  signal?: AbortSignal,
  archive?: Archive,
): Promise<JobStatus | null> {
  const { key } = first
  const inspect = async () => {
    signal?.throwIfAborted()
    return jobs.sideRecords.inspect(key)
  }
  const open = openRuns(first, slots, jobs.clock.wall())
  let holding = open.length > 0 ? await inspect() : undefined
  const over = open.filter((run) => !isHeldBy(run, holding ?? null))
  signal?.throwIfAborted()
  // The run may have ended, and the next one begun, since the record was read.
  const record = over.length > 0 ? await jobs.peek(key) : first
  const isRunning = (run: OpenRun) =>
    !over.some(({ slot, attempt, fence }) => slot === run.slot && attempt === run.attempt && fence === run.fence)
  const status = statusOf(record, slots, isRunning, jobs.clock.wall(), control, archive)
  if (status?.problem !== 'overdue' || status.runs.some(({ outcome }) => outcome === 'running')) return status
  // The holder may be what keeps the job from running. An account may be unable to see it.
  if (holding === undefined) holding = await inspect().catch(() => null)
  return holding ? { ...status, holder: holding.label ?? 'another process' } : status
}
