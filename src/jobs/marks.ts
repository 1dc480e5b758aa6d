/** What a reader must remember to tell lost records from a job that was cleared, was resumed or has expired. */
import { activePause, type Control, type StoredPause } from './control/format.js'
import { type HistoryRecord, MAX_SKEW_MS } from './history/record.js'
import type { Jobs } from './jobs.js'
import { DEFAULT_RETAIN_MS, type SlotRecord } from './slot-record.js'

/** Longer than the time between two reads of an open page or a scraper. */
const BRIEF_RETAIN_MS = 300_000

/** How far a job's records had advanced when they were read. No operation takes them back. */
export interface Mark {
  readonly readAt: number
  readonly isEmpty: boolean
  readonly cleared: number
  readonly floor: number
  /** The revision of the latest start or end of a run, or 0. */
  readonly lastRun: number
  /** The newest pause, which may have ended. */
  readonly pause: StoredPause | undefined
  /** The IDs of the few before it. */
  readonly earlierPauses: readonly string[]
  readonly isPaused: boolean
  /** After this time, the records may have expired, or have been cleared without a trace. */
  readonly keptUntil: number
}

export function markOf(record: HistoryRecord, slots: SlotRecord, control: Control, readAt: number): Mark {
  const { isEmpty, cleared, floor, runs } = record
  // A miss, or a start that is only inferred, can be withdrawn.
  const started = runs.filter(({ attempt, startedAt }) => attempt > 0 && startedAt !== undefined)
  const [pause, ...earlier] = control.pauses
  const expiresAt = Math.max(record.changedAt, pause?.from ?? 0) + record.retainMs - MAX_SKEW_MS
  // The next run of `once()` sets the retention again. Without the slots, which a pause can outlast, it is unknown.
  const nextRetainMs = slots.historyMs || (record.schedules.length > 0 ? DEFAULT_RETAIN_MS : BRIEF_RETAIN_MS)
  return {
    readAt,
    isEmpty,
    cleared,
    floor,
    lastRun: Math.max(0, ...started.map(({ order, revised = order }) => revised)),
    pause,
    earlierPauses: earlier.map(({ id }) => id),
    isPaused: !!activePause(control, readAt),
    keptUntil: Math.min(expiresAt, readAt + nextRetainMs),
  }
}

export async function readMark(jobs: Jobs, key: string): Promise<Mark> {
  const records = Promise.all([jobs.peek(key), jobs.peekSlots(key), jobs.controls.peek(key)])
  return markOf(...(await jobs.sideRecords.forCaller(records)), jobs.clock.wall())
}
