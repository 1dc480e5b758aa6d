import { wasPaused } from '../core/jobs/control/format.js'
import { shorten } from '../core/jobs/history/format.js'
import type { Jobs } from '../core/jobs/history/jobs.js'
import type { HistoryRecord } from '../core/jobs/history/record.js'
import type { SlotRecord } from '../core/jobs/slot-record.js'
import type { AcquireRequest } from '../core/options.js'
import type { Clock } from '../runtime/environment.js'
import { backoff } from '../util/backoff.js'
import type { Calendar } from './calendar.js'
import type { ScheduleHistory } from './schedule-history.js'
import { START_POLL } from './waiting.js'

const RETRY_BACKOFF = { baseMs: 2_000, capMs: 60_000 }
/** The replica that failed draws its pause from this share at the top of the range, the others at the bottom. */
const RETRY_SHARE = 0.2
/** What a retry needs of its window to take the key. */
const START_MS = 1_000
/** After an outage, a live runner stores its end within this time, even if a stale lease holds the history for 10 s. */
const RECOVERY_MS = 15_000

/** What this process knows about one planned time. It outlasts a loss of the store's data. */
export class PlannedTime {
  readonly at: number
  /** When this replica first tries, which is later than `at` by its jitter. */
  readonly opensAt: number
  /** Nothing more will start. */
  isFinished = false
  isSlotUsed = false
  /** A trigger for this time has succeeded since its last attempt. */
  isRerun = false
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
  /** Whether the last try found the key held by that attempt. */
  isHeldByRunner = false
  /** When a try last did so, on the monotonic clock. */
  #heldAt: number | undefined
  /** When the store first answered after it had failed, on the monotonic clock. Infinite while it is failing. */
  #recoveredAt = Number.NEGATIVE_INFINITY

  constructor(at: number, jitterMs = 0) {
    this.at = this.aliveAt = at
    this.opensAt = at + jitterMs
  }

  sawFailure(summary: string): void {
    this.error = summary
    this.isHeldByRunner = false
    this.#recoveredAt = Number.POSITIVE_INFINITY
  }

  sawHolder(label: string | undefined, clock: Clock): void {
    this.#recoveredAt = Math.min(this.#recoveredAt, clock.now())
    this.isHeldByRunner = this.#runner !== undefined && (label === undefined || shorten(label) === this.#runner)
    if (!this.isHeldByRunner) return
    this.#heldAt = clock.now()
    this.sawAlive(clock.wall())
  }

  sawFreeKey(clock: Clock): void {
    this.#recoveredAt = Math.min(this.#recoveredAt, clock.now())
    this.isHeldByRunner = false
  }

  /** Returns how long ago the last attempt recorded its end. Its host's clock counts only as far as this one saw. */
  sinceEndMs(clock: Clock): number {
    if (this.#runner !== undefined || this.#heldAt === undefined) return 0
    return Math.max(Math.min(clock.wall() - this.aliveAt, clock.now() - this.#heldAt), 0)
  }

  /** Returns how much longer an attempt that has no recorded end may need to store it after an outage. */
  recoveryLeftMs(clock: Clock): number {
    return this.#runner === undefined ? 0 : this.#recoveredAt + RECOVERY_MS - clock.now()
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
    this.isRerun ||= record.runs.some(
      ({ trigger, outcome, order }) =>
        run && trigger?.plannedAt === this.at && outcome === 'succeeded' && order > run.order,
    )
    this.isFinished ||= this.isRerun
    // A run without a count has recorded the slot first.
    if (run?.outcome === 'succeeded' || (run && count === 0) || this.attempts > retries) this.isFinished = true
  }
}

export interface ScheduleContext {
  readonly jobs: Jobs
  readonly key: string
  readonly calendar: Calendar
  readonly history: ScheduleHistory
  readonly retries: number
  readonly catchUpMs: number
  readonly jitterMs: number
  readonly idlePollMs: number
  readonly recordErrors: boolean
  readonly request: AcquireRequest
  readonly stopped: AbortSignal
}

/** Each replica draws its own jitter, so that each is equally likely to come first. */
export function planTime({ jobs, history, jitterMs }: ScheduleContext, at: number): PlannedTime {
  if (jitterMs === 0) return new PlannedTime(at)
  const limitMs = Math.min(jitterMs, (history.windowEnd(at) - at) / 2)
  return new PlannedTime(at, Math.floor(jobs.host.settings.environment.random.next() * limitMs))
}

/** Returns how long a retry can wait and still start within its window. */
const spareMs = ({ jobs, history }: ScheduleContext, time: PlannedTime): number =>
  history.windowEnd(time.at, time.aliveAt) - START_MS - jobs.clock.wall()

/** The host of a failed attempt may be broken, so with `isOwn` the other replicas get to go first. */
export function delayRetry(context: ScheduleContext, time: PlannedTime, isOwn: boolean): void {
  const { clock, random } = context.jobs.host.settings.environment
  const share = random.next() * RETRY_SHARE
  const [earlyMs, lateMs] = [
    backoff(time.attempts - 1, share, RETRY_BACKOFF),
    backoff(time.attempts - 1, 1 - share, RETRY_BACKOFF),
  ]
  const pauseMs = isOwn ? Math.max(Math.min(lateMs, spareMs(context, time)), earlyMs) : earlyMs - time.sinceEndMs(clock)
  time.retryAt = clock.now() + pauseMs
}

export function mayStart(context: ScheduleContext, time: PlannedTime, slots: SlotRecord): boolean {
  const { jobs, key, history, stopped } = context
  const wallMs = jobs.clock.wall()
  if (history.clockCheck.isBehind) return false
  time.sawFreeKey(jobs.clock)
  slots.checkFloor(time.at, wallMs)
  time.isSlotUsed ||= slots.hasRun(time.at, wallMs)
  time.isFinished ||=
    slots.has(time.at) || history.isPassed(time.at) || jobs.controls.known(key).stop?.plannedAt === time.at
  if (!time.isFinished && wasPaused(jobs.controls.known(key), time.at, Number.POSITIVE_INFINITY)) {
    time.isFinished = true
    if (time.attempts === 0) jobs.emit(key, time.at, { outcome: 'skipped' })
  }
  if (time.isFinished || stopped.aborted || wallMs > history.windowEnd(time.at, time.aliveAt)) return false
  if (time.attempts === 0) return true
  if (time.retryAt === undefined) delayRetry(context, time, false)
  // The attempt may have succeeded during an outage. The wait for that news ends while another poll fits the window.
  if (time.recoveryLeftMs(jobs.clock) > 0 && spareMs(context, time) > START_POLL.capMs) return false
  return jobs.clock.now() >= (time.retryAt ?? 0)
}
