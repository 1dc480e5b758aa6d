/** Decides, under the job's lease, whether a planned time starts, and records that it does. */
import type { ActiveLease } from '../core/active-lease.js'
import { wasPaused } from '../core/jobs/control/format.js'
import { shorten } from '../core/jobs/history/format.js'
import type { Jobs } from '../core/jobs/history/jobs.js'
import type { HistoryRecord } from '../core/jobs/history/record.js'
import { RunRecorder } from '../core/jobs/history/run.js'
import { within } from '../core/jobs/history/within.js'
import { DAY_MS, DEFAULT_RETAIN_MS, MAX_RETAIN_MS, SlotRecord } from '../core/jobs/slot-record.js'
import { type SlotRun, slotText, startRun } from '../core/jobs/slot-run.js'
import type { AcquireRequest } from '../core/options.js'
import { sleep } from '../runtime/environment.js'
import { backoff } from '../util/backoff.js'
import type { Calendar } from './calendar.js'
import type { Ledger } from './ledger.js'

const RETRY_BACKOFF = { baseMs: 2_000, capMs: 60_000 }
/** How long a job that has not used retries lately waits for its history, after its slots have been read. */
const HISTORY_PATIENCE_MS = 50
const REWRITE_PAUSE_MS = 100
const MIN_REWRITE_MS = 10_000
/** A run that can be retried reports that it is alive four times in each catch-up window, within these limits. */
const LIFE_REPORT = { perWindow: 4, minMs: 15_000, maxMs: 900_000 }

/** What this process knows about one planned time. It outlasts a loss of the store's data. */
export class PlannedTime {
  readonly at: number
  /** Nothing more will start. */
  isFinished = false
  isSlotUsed = false
  /** The number of attempts that have started. */
  attempts = 0
  /** The earliest start of the next attempt, on the monotonic clock. Set once the last one is known to be over. */
  retryAt: number | undefined
  /** The latest time at which an attempt is known to have been alive. The window of a retry counts from it. */
  aliveAt: number
  /** The summary of the last store error that kept it from starting. */
  error: string | undefined
  /** The label of the attempt that has no recorded end. */
  #runner: string | undefined

  constructor(at: number) {
    this.at = this.aliveAt = at
  }

  /** Call this when the key was found held. */
  sawHolder(label: string | undefined, wallMs: number): void {
    if (this.#runner !== undefined && (label === undefined || shorten(label) === this.#runner)) this.sawAlive(wallMs)
  }

  sawAlive(wallMs: number): void {
    this.aliveAt = Math.max(this.aliveAt, wallMs)
  }

  learn(record: HistoryRecord, retries: number): void {
    const count = record.attemptsAt(this.at)
    const [run] = record.runsOf(this.at)
    if (count > this.attempts) [this.attempts, this.retryAt] = [count, undefined]
    this.#runner = count > 0 && run?.outcome === 'running' ? run.label : undefined
    if (count > 0 && run) this.sawAlive(run.endedAt ?? run.aliveAt ?? run.startedAt ?? this.at)
    // A run without a count has recorded the slot first.
    if (run?.outcome === 'succeeded' || (run && count === 0) || this.attempts > retries) this.isFinished = true
  }
}

export interface ScheduleContext {
  readonly jobs: Jobs
  readonly key: string
  readonly calendar: Calendar
  readonly ledger: Ledger
  readonly retries: number
  readonly catchUpMs: number
  readonly request: AcquireRequest
  readonly stopped: AbortSignal
}

export function delayRetry({ jobs }: ScheduleContext, time: PlannedTime): void {
  const { random } = jobs.host.settings.environment
  time.retryAt = jobs.clock.now() + backoff(time.attempts - 1, random.next(), RETRY_BACKOFF)
}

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
  const { jobs, calendar, ledger, retries, catchUpMs, request } = context
  lease.suspendHoldLimits()
  lease.trace?.slot?.(slotText(due.at))
  const slots = await readRecords(context, due, lease)
  let time = due
  let isAllowed = mayStart(context, due, slots)
  if (!isAllowed && lease.isHeld && mayAdvance(context, due)) {
    time = advance()
    lease.trace?.slot?.(slotText(time.at))
    if (ledger.record) time.learn(ledger.record, retries)
    isAllowed = ledger.isPlanned(time.at) && mayStart(context, time, slots)
  }
  if (!isAllowed) {
    lease.trace?.job?.('skipped')
    return null
  }
  const attempt = time.attempts + 1
  const describe = ledger.describeRun(time.at, slots)
  const recorder = new RunRecorder(jobs, lease, {
    slot: time.at,
    attempt,
    request,
    describe,
    onUnsaved: ledger.onUnsaved,
  })
  if (retries > 0) {
    await repeat(jobs, lease, () => recorder.count())
    time.attempts = attempt
    time.retryAt = undefined
  }
  const twoPeriodsMs = calendar.next(calendar.next(time.at)) - time.at
  const retainMs = Math.min(Math.max(DEFAULT_RETAIN_MS, twoPeriodsMs + DAY_MS), MAX_RETAIN_MS)
  slots.add(time.at, jobs.clock.wall(), retainMs, retries > 0 ? undefined : lease.fence)
  const record = { value: slots.encode(), retainMs: slots.retainMs }
  const write = () => repeat(jobs, lease, () => lease.writeRecord(record))
  const run = await startRun(lease, recorder, write, attempt <= retries)
  time.attempts = attempt
  const { perWindow, minMs, maxMs } = LIFE_REPORT
  if (run.recordsLater) recorder.reportLife(Math.min(Math.max(Math.ceil(catchUpMs / perWindow), minMs), maxMs))
  return run
}

async function readRecords(context: ScheduleContext, time: PlannedTime, lease: ActiveLease): Promise<SlotRecord> {
  const { jobs, calendar, ledger, retries } = context
  const isCounted = retries > 0 || !!ledger.record?.hasAttemptsSince(calendar.latest(time.at - 1))
  const reading = ledger.read()
  const optional = reading.catch((error) => jobs.warn(error))
  // Reading the pause under the lease means that no run starts after `pauseJob()` has returned.
  const [values] = await Promise.all([lease.readRecord(), jobs.controls.refresh(lease.key)])
  const slots = new SlotRecord(lease.key, values)
  await (isCounted ? reading : ledger.record ? within(jobs.clock, HISTORY_PATIENCE_MS, optional) : optional)
  if (ledger.record) time.learn(ledger.record, retries)
  return slots
}

/** A pause that was read before the next time arrived may have ended since, so that time needs a try of its own. */
function mayAdvance({ jobs, key, calendar }: ScheduleContext, due: PlannedTime): boolean {
  const next = calendar.next(due.at)
  return jobs.clock.wall() >= next && !wasPaused(jobs.controls.known(key), next, Number.POSITIVE_INFINITY)
}

function mayStart(context: ScheduleContext, time: PlannedTime, slots: SlotRecord): boolean {
  const { jobs, key, ledger, stopped } = context
  const wallMs = jobs.clock.wall()
  slots.checkFloor(time.at, wallMs)
  time.isSlotUsed ||= slots.hasRun(time.at, wallMs)
  time.isFinished ||= slots.has(time.at) || ledger.isPassed(time.at)
  if (!time.isFinished && wasPaused(jobs.controls.known(key), time.at, Number.POSITIVE_INFINITY)) {
    time.isFinished = true
    if (time.attempts === 0) jobs.emit(key, time.at, { outcome: 'skipped' })
  }
  if (time.isFinished || stopped.aborted || wallMs > ledger.windowEnd(time.at, time.aliveAt)) return false
  if (time.attempts === 0) return true
  if (time.retryAt === undefined) delayRetry(context, time)
  return jobs.clock.now() >= (time.retryAt ?? 0)
}

/** Giving up after a lost reply would use up the slot or the attempt, so the write is repeated under the same lease. */
export async function repeat(jobs: Jobs, lease: ActiveLease, write: () => Promise<void>): Promise<void> {
  const until = jobs.clock.now() + Math.max(lease.ttlMs, MIN_REWRITE_MS)
  for (;;) {
    try {
      return await write()
    } catch (error) {
      if (!lease.isHeld || jobs.clock.now() >= until) throw error
    }
    await sleep(jobs.clock, REWRITE_PAUSE_MS, { keepAlive: true })
  }
}
