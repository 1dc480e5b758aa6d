/** Decides, under the job's lease, whether a planned time starts, and records that it does. */

import type { ActiveLease } from '../core/active-lease.js'
import { controlRecord, wasPaused } from '../core/jobs/control/format.js'
import { historyRecord } from '../core/jobs/history/format.js'
import { within } from '../core/jobs/history/within.js'
import { DAY_MS, DEFAULT_RETAIN_MS, MAX_RETAIN_MS, type SlotRecord } from '../core/jobs/slot-record.js'
import { type SlotRun, slotText } from '../core/jobs/slot-run.js'
import { type RunPlan, startRun } from '../core/jobs/start.js'
import { mayStart, type PlannedTime, type ScheduleContext } from './planned-time.js'

/** How long a job that has not used retries lately waits for its history, after its slots have been read. */
const HISTORY_PATIENCE_MS = 50
/** A run that can be retried reports that it is alive four times in each catch-up window, within these limits. */
const LIFE_REPORT = { perWindow: 4, minMs: 15_000, maxMs: 900_000 }

/** The `readAhead` of the lease that is passed to `begin`. */
export const recordsToRead = (key: string): string[] => [controlRecord(key).name, historyRecord(key).name]

/**
 * Resolves with `null` if nothing may start now. Does not release the lease. If the next planned time arrives while the
 * store answers, `advance` supplies it and it takes the place of `due`. Otherwise a slow store would never start a job
 * with a short period.
 */
export async function begin(
  context: ScheduleContext,
  due: PlannedTime,
  lease: ActiveLease,
  advance: () => PlannedTime,
): Promise<SlotRun | null> {
  const { jobs, history, retries } = context
  const waitForHistory = readHistory(context, due, lease)
  let time = due
  const run = await startRun<null>(jobs, lease, {
    slot: due.at,
    readsPause: true,
    async decide(slots) {
      await waitForHistory()
      if (history.record) due.learn(history.record, retries)
      if (mayStart(context, due, slots)) return planRun(context, due, slots)
      if (!lease.isHeld || !mayAdvance(context, due)) return null
      time = advance()
      lease.trace?.slot?.(slotText(time.at))
      if (history.record) time.learn(history.record, retries)
      return history.isPlanned(time.at) && mayStart(context, time, slots) ? planRun(context, time, slots) : null
    },
  })
  if (run && retries === 0) time.attempts = 1
  return run
}

/** Starts to read the history, and returns a function that waits for it. Only counted attempts depend on it. */
function readHistory(
  { jobs, calendar, history, retries }: ScheduleContext,
  time: PlannedTime,
  { owner }: ActiveLease,
): () => Promise<unknown> {
  const isCounted = retries > 0 || !!history.record?.hasAttemptsSince(calendar.latest(time.at - 1))
  const reading = history.read(owner)
  const optional = reading.catch((error) => jobs.warn(error))
  return () => (isCounted ? reading : history.record ? within(jobs.clock, HISTORY_PATIENCE_MS, optional) : optional)
}

function planRun(context: ScheduleContext, time: PlannedTime, slots: SlotRecord): RunPlan {
  const { jobs, calendar, history, retries, catchUpMs, request } = context
  const attempt = time.attempts + 1
  const recordsLater = attempt <= retries
  const twoPeriodsMs = calendar.next(calendar.next(time.at)) - time.at
  const { perWindow, minMs, maxMs } = LIFE_REPORT
  return {
    slot: time.at,
    attempt,
    request,
    wallMs: jobs.clock.wall(),
    retainMs: Math.min(Math.max(DEFAULT_RETAIN_MS, twoPeriodsMs + DAY_MS), MAX_RETAIN_MS),
    recordsLater,
    recordErrors: context.recordErrors,
    retryTerms: recordsLater ? (aliveAt) => [retries + 1, history.windowEnd(time.at, aliveAt)] : undefined,
    countsAttempt: retries > 0,
    repeatsWrites: true,
    reportLifeMs: recordsLater ? Math.min(Math.max(Math.ceil(catchUpMs / perWindow), minMs), maxMs) : undefined,
    describe: history.describeRun(time.at, slots),
    onUnsaved: history.onUnsaved,
    onSlotAdded() {
      if (retries > 0) [time.attempts, time.retryAt] = [attempt, undefined]
    },
  }
}

/** A pause that was read before the next time arrived may have ended since, so that time needs a try of its own. */
function mayAdvance({ jobs, key, calendar }: ScheduleContext, due: PlannedTime): boolean {
  const next = calendar.next(due.at)
  return jobs.clock.wall() >= next && !wasPaused(jobs.controls.known(key), next, Number.POSITIVE_INFINITY)
}
