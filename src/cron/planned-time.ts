import { wasPaused } from '../core/jobs/control/format.js'
import { shorten } from '../core/jobs/history/format.js'
import type { Jobs } from '../core/jobs/history/jobs.js'
import type { HistoryRecord } from '../core/jobs/history/record.js'
import type { SlotRecord } from '../core/jobs/slot-record.js'
import type { AcquireRequest } from '../core/options.js'
import { backoff } from '../util/backoff.js'
import type { Calendar } from './calendar.js'
import type { Ledger } from './ledger.js'

const RETRY_BACKOFF = { baseMs: 2_000, capMs: 60_000 }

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

export function mayStart(context: ScheduleContext, time: PlannedTime, slots: SlotRecord): boolean {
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
