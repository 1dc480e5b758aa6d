/** Decides whether the run that used up a named slot has succeeded. See `docs/internals/jobs.md`. */

import { LeaseError } from '../../errors.js'
import { forAudience } from '../../util/message-style.js'
import { type StoredRun, shorten, slotId } from '../history/format.js'
import type { HistoryRecord } from '../history/record.js'
import { openRuns } from '../history/status.js'
import type { Jobs } from '../jobs.js'
import { digest, type Slot, type SlotRecord } from '../slot-record.js'
import type { SlotPlan } from './slot-plan.js'

/** What the holder of the key has found out about a slot that is used up. */
export interface UsedSlot {
  readonly slots: SlotRecord
  /** Whether the name is marked as failed. */
  readonly hasFailed: boolean
}

const NO_END =
  'has no recorded end, so it probably died. It may also still be working, if it has released its lease or is ' +
  'blocked, so first make sure that its process has ended, and check how far it got'

const REMEDY = {
  library:
    'To run the work again, pass a new slot name. Also set retry: true, so that a later failure does not use up ' +
    'that name. To count a failed run as done, set retry: false',
  cli:
    'To run the command again, pass a new name to --slot. Also pass --retry, so that a later failure does not use ' +
    'up that name. To count a failed run as done, pass --no-retry',
}

/** With `retry`, a failed attempt leaves the slot free, so it says nothing about the run that has used the slot. */
const hasUsedSlot = (run: StoredRun, slots: SlotRecord): boolean =>
  run.keepMs !== undefined || slots.fenceOf(slotId(run)) !== undefined

/**
 * Marks the names whose runs the history shows as unsuccessful, before those entries leave it. The caller holds the
 * key, and may be running the slot `own`. Returns whether `slots` has changed.
 */
export function markFailures({ runs }: HistoryRecord, slots: SlotRecord, own?: Slot): boolean {
  const named = runs.filter(({ slot, trigger }) => typeof slot === 'string' && !trigger)
  const ownId = typeof own === 'string' && digest(own)
  const latest = new Map(named.toReversed().map((run) => [slotId(run) as string, run]))
  return [...latest]
    .filter(([id, run]) => id !== ownId && hasUsedSlot(run, slots))
    .map(([id, { outcome }]) => slots.markFailed(id, outcome !== 'succeeded'))
    .includes(true)
}

/**
 * Reads the history for a call that does not run its slot. With `used`, it rejects if a named slot's run has not
 * succeeded, or if only the history could tell and the store fails.
 */
export async function readSkipped(
  jobs: Jobs,
  key: string,
  plan: SlotPlan,
  used?: UsedSlot,
  onRead: (record: HistoryRecord | undefined) => void = () => {},
): Promise<HistoryRecord | undefined> {
  const { slot } = plan
  const id = used && typeof slot === 'string' && !plan.acceptsFailure ? digest(slot) : undefined
  const isOpen = id !== undefined && !used?.hasFailed && used?.slots.fenceOf(id) !== undefined
  const onError = (error: LeaseError) => {
    // A damaged history lasts, and must not keep an application from starting.
    if (isOpen && error.code !== 'ERR_LEASE_BAD_RECORD') throw error
    return undefined
  }
  const record = plan.history && jobs.isSupported ? await jobs.peek(key).catch(onError) : undefined
  onRead(record)
  const ending = id && used && describeFailure(record, used, id, plan)
  if (!ending) return record
  const subject = `the slot ${JSON.stringify(shorten(slot as string))} of ${JSON.stringify(key)}`
  throw new LeaseError('ERR_LEASE_SLOT_FAILED', `${subject} is used up, but its run ${ending}. ${forAudience(REMEDY)}`)
}

/** Says how the run of the used slot `id` ended, unless it succeeded or nothing shows otherwise. */
function describeFailure(
  record: HistoryRecord | undefined,
  { slots, hasFailed }: UsedSlot,
  id: string,
  { retry, wallMs }: SlotPlan,
): string | undefined {
  const run = record?.runs.find((each) => slotId(each) === id)
  if (!run) {
    if (hasFailed) return 'did not succeed'
    return record && openRuns(record, slots, wallMs).some(({ slot }) => slot === id) ? NO_END : undefined
  }
  if (run.outcome === 'succeeded' || (retry && !hasFailed && !hasUsedSlot(run, slots))) return undefined
  if (run.outcome === 'running') return NO_END
  return run.outcome === 'lost' ? 'lost its lease' : `failed${run.error === undefined ? '' : ` (${run.error})`}`
}
