/** Decides, under the job's lease, whether a planned time starts, and records that it does. */

import type { ActiveLease } from '../../core/active-lease.js'
import { within } from '../../util/within.js'
import { controlRecord, stopOf, wasPaused } from '../control/format.js'
import { historyRecord } from '../history/format.js'
import { retryPauseMs } from '../retry-delay.js'
import { type SlotRun, slotText } from '../run/finish.js'
import { type RunPlan, startRun } from '../run/start.js'
import { isUsedUp, maxAttemptsOf, survivesShutdown } from '../shutdowns.js'
import { DAY_MS, DEFAULT_RETAIN_MS, MAX_RETAIN_MS, type SlotRecord } from '../slot-record.js'
import type { ScheduleContext } from './context.js'
import { decideStart, START_MS } from './decisions.js'
import type { PlannedTime } from './planned-time.js'
import { type Schedule, windowEnd } from './schedule.js'
import { START_POLL } from './waiting.js'

/** How long a job that has not used retries lately waits for its history, after its slots have been read. */
const HISTORY_PATIENCE_MS = 50
/** A run that can be retried reports that it is alive four times in each catch-up window, within these limits. */
const LIFE_REPORT = { perWindow: 4, minMs: 15_000, maxMs: 900_000 }
/** The replica that failed draws its pause from this share at the top of the range, the others at the bottom. */
const RETRY_SHARE = 0.2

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
  const waitForHistory = readHistory(context, due, lease)
  let time = due
  const run = await startRun<null>(context.jobs, lease, {
    slot: due.plannedAt,
    readsPause: true,
    async decide(slots) {
      await waitForHistory(slots)
      const plan = planIfDue(context, due, slots)
      if (plan || !lease.isHeld || !mayAdvance(context, due)) return plan
      time = advance()
      lease.trace?.slot?.(slotText(time.plannedAt))
      return context.registrar.isPlanned(time.plannedAt) ? planIfDue(context, time, slots) : null
    },
  })
  if (run && context.retries === 0) time.sawAttempt(1)
  return run
}

/** Tells the time what the records show, and applies the decision about it. The caller holds the job's key. */
function planIfDue(context: ScheduleContext, time: PlannedTime, slots: SlotRecord): RunPlan | null {
  const { jobs, key, calendar, history, registrar, skips, twins, retries, stopped } = context
  const wallMs = jobs.clock.wall()
  time.learn(history.record, retries)
  if (registrar.clockCheck.isBehind) return null
  slots.checkFloor(time.plannedAt, wallMs)
  const hasRun = (plannedAt: number) => slots.hasRun(plannedAt, wallMs)
  const through = history.record?.registration(calendar)?.through
  const isCovered = time.state === 'due' && twins.isCovered(time.plannedAt, slots, hasRun, through)
  time.sawFreeKey(hasRun(time.plannedAt) || isCovered, jobs.clock)
  if (time.state === 'attempted') delayRetry(context, time, false)
  const control = jobs.controls.known(key)
  const { state } = time
  const last = history.record?.runsOf(time.plannedAt)[0]
  const decision = decideStart(time, {
    now: jobs.clock.now(),
    leftMs: windowEnd(context, time.plannedAt, time.aliveAt) - wallMs,
    isInSlots: isUsedUp(history.record, slots, time.plannedAt) || isCovered,
    wasLastAttempt: slots.has(time.plannedAt) && !last?.retry,
    isPassed: registrar.isPassed(time.plannedAt),
    wasStopped: !!stopOf(control, last ?? { slot: time.plannedAt }),
    wasPaused: wasPaused(control, Math.min(time.aliveAt, wallMs), Number.POSITIVE_INFINITY),
    isSkipped: skips.forbids(time.plannedAt),
    isScheduleStopped: stopped.aborted,
  })
  if (decision.kind === 'finished') time.finish(decision.reason)
  if (state === 'due' && decision.reason === 'paused') jobs.emit(key, time.plannedAt, { outcome: 'skipped' })
  return decision.kind === 'start' ? planRun(context, time, slots) : null
}

/** The host of a failed attempt may be broken, so with `isOwn` the other replicas get to go first. */
export function delayRetry(schedule: Schedule, time: PlannedTime, isOwn: boolean): void {
  const { clock, random } = schedule.jobs.host.settings.environment
  const share = random.next() * RETRY_SHARE
  // If shutdowns made the pause longer, it could outgrow the window of the attempts that make up for them.
  const failures = Math.max(time.attempts - time.shutdowns, 1)
  const earlyMs = retryPauseMs(failures, share, schedule.retryDelayMs)
  const lateMs = retryPauseMs(failures, 1 - share, schedule.retryDelayMs)
  const spareMs = windowEnd(schedule, time.plannedAt, time.aliveAt) - START_MS - clock.wall()
  if (isOwn) return time.awaitRetry(clock.now() + Math.max(Math.min(lateMs, spareMs), earlyMs))
  // A replica that comes late must not begin a long pause anew, so it trusts the other host's clock for all but the
  // default pause. The time of a crash is unknown, so it then waits as long as the window allows.
  const restMs = Math.max(time.aliveAt + earlyMs - clock.wall(), retryPauseMs(failures, share))
  const limitMs = time.hasRecordedEnd ? restMs : Math.max(restMs, spareMs - 2 * START_POLL.capMs)
  time.awaitRetry(clock.now() + Math.min(earlyMs - time.sinceEndMs(clock), limitMs))
}

/** Starts to read the history, and returns a function that waits for it. Attempts, skips and twins depend on it. */
function readHistory(
  { jobs, calendar, history, retries, skips, twins }: ScheduleContext,
  time: PlannedTime,
  { owner }: ActiveLease,
): (slots: SlotRecord) => Promise<unknown> {
  const isCounted = retries > 0 || !!history.record?.hasAttemptsSince(calendar.latest(time.plannedAt - 1))
  const reading = history.read(owner)
  const optional = reading.catch((error) => jobs.warn(error))
  return (slots) => {
    if (isCounted) return reading
    const isNeeded = !history.record || skips.isOn || twins.mayBeCovered(time.plannedAt, slots)
    return isNeeded ? optional : within(jobs.clock, HISTORY_PATIENCE_MS, optional)
  }
}

function planRun(context: ScheduleContext, time: PlannedTime, slots: SlotRecord): RunPlan {
  const { jobs, calendar, registrar, twins, catchUpMs } = context
  const attempt = time.attempts + 1
  const { shutdowns } = time
  // What replaces a last attempt is the last again, even if this replica allows more.
  const retries = slots.has(time.plannedAt) ? Math.min(context.retries, attempt - shutdowns - 1) : context.retries
  const mayBeRetried = survivesShutdown(attempt, retries, shutdowns)
  const until = (aliveAt: number) => windowEnd(context, time.plannedAt, aliveAt)
  const twoPeriodsMs = calendar.next(calendar.next(time.plannedAt)) - time.plannedAt
  const { perWindow, minMs, maxMs } = LIFE_REPORT
  const reportLifeMs = Math.min(Math.max(Math.ceil(catchUpMs / perWindow), minMs), maxMs)
  return {
    slot: time.plannedAt,
    twin: twins.laterTwinOf(time.plannedAt),
    attempt,
    wallMs: jobs.clock.wall(),
    retainMs: Math.min(Math.max(DEFAULT_RETAIN_MS, twoPeriodsMs + DAY_MS), MAX_RETAIN_MS),
    usesSlotOnSuccess: attempt < maxAttemptsOf(retries, shutdowns),
    survivesShutdown: mayBeRetried,
    retryTerms: retries > 0 ? { retries, shutdowns, until } : undefined,
    retryDelayMs: context.retryDelayMs,
    countsAttempt: retries > 0,
    repeatsWrites: true,
    reportLifeMs: mayBeRetried ? reportLifeMs : undefined,
    describe: (record) => registrar.register(record, slots, time.plannedAt - 1, time.plannedAt),
    onSlotAdded: () => retries > 0 && time.sawAttempt(attempt),
    ...context.recording,
  }
}

/** A pause that was read before the next time arrived may have ended since, so that time needs a try of its own. */
function mayAdvance({ jobs, key, calendar }: Schedule, due: PlannedTime): boolean {
  const next = calendar.next(due.plannedAt)
  return jobs.clock.wall() >= next && !wasPaused(jobs.controls.known(key), next, Number.POSITIVE_INFINITY)
}
