/** What this process knows about one planned time. It outlasts a loss of the store's data. */

import type { Clock } from '../../runtime/environment.js'
import { shorten } from '../history/format.js'
import type { HistoryRecord } from '../history/record.js'
import { maxAttemptsOf, shutdownsAt, survivesShutdown } from '../shutdowns.js'
import { type Schedule, windowEnd } from './schedule.js'

/** After an outage, a live runner stores its end within this time, even if a stale lease holds the history for 10 s. */
const RECOVERY_MS = 15_000

const ENDINGS = ['succeeded', 'used', 'rerun', 'stopped', 'paused', 'skipped', 'passed', 'unreachable'] as const
/** Why nothing more will start. `docs/internals/jobs.md` describes each state. */
export type Ending = (typeof ENDINGS)[number]

class Time {
  readonly plannedAt: number
  /** When this replica first tries, which is later than `plannedAt` by its jitter. */
  readonly opensAt: number
  state: 'due' | 'attempted' | 'awaiting-retry' | Ending = 'due'
  /** The number of attempts that have started. */
  attempts = 0
  /** How many of them have cost no retry, because a shutdown interrupted them. */
  shutdowns = 0
  /** Whether no attempt is left, unless the latest one turns out to have been interrupted by a shutdown. */
  isExhausted = false
  /** While a retry is awaited: its earliest start, on the monotonic clock. */
  retryAt = Number.NEGATIVE_INFINITY
  /** The latest time at which an attempt is known to have been alive. The window of a retry counts from it. */
  aliveAt: number
  /** Whether a start has found the time in the slot record. */
  isSlotUsed = false
  /** The summary of the last store error that kept it from starting. */
  error: string | undefined
  /** The label of the attempt that has no recorded end. */
  #runner: string | undefined
  /** Whether the last try found the key held by that attempt. */
  isHeldByRunner = false
  /** When a try last did so, on the monotonic clock. */
  #heldAt: number | undefined
  /** When a try first found that the latest attempt no longer held the key, on the monotonic clock. */
  #freedAt: number | undefined
  /** When the store first answered after it had failed, on the monotonic clock. Infinite while it is failing. */
  #recoveredAt = Number.NEGATIVE_INFINITY

  constructor(plannedAt: number, jitterMs: number) {
    this.plannedAt = this.aliveAt = plannedAt
    this.opensAt = plannedAt + jitterMs
  }

  get ending(): Ending | undefined {
    const { state } = this
    return state === 'due' || state === 'attempted' || state === 'awaiting-retry' ? undefined : state
  }

  /** The first ending stays, unless a trigger has made up for the time. */
  finish(ending: Ending): void {
    if (!this.ending || ending === 'rerun') this.state = ending
  }

  /** Call this when an attempt has started, here or elsewhere. */
  sawAttempt(attempt: number): void {
    if (attempt <= this.attempts) return
    this.attempts = attempt
    this.#freedAt = undefined
    this.retryAt = Number.NEGATIVE_INFINITY
    if (!this.ending) this.state = 'attempted'
  }

  sawShutdowns(count: number): void {
    this.shutdowns = Math.max(this.shutdowns, count)
  }

  /** Call this when the last attempt is known to be over. */
  awaitRetry(retryAt: number): void {
    this.retryAt = retryAt
    if (!this.ending) this.state = 'awaiting-retry'
  }

  learn(record: HistoryRecord | undefined, retries: number): void {
    if (!record) return
    const count = record.attemptsAt(this.plannedAt)
    const [run] = record.runsOf(this.plannedAt)
    this.sawAttempt(count)
    this.sawShutdowns(shutdownsAt(record, this.plannedAt))
    this.isExhausted = this.attempts >= maxAttemptsOf(retries, this.shutdowns)
    const hasEnded = run?.attempt === this.attempts && run.outcome !== 'running'
    const mayGetAnother = !this.isExhausted || (!hasEnded && survivesShutdown(this.attempts, retries, this.shutdowns))
    this.#runner = count > 0 && run?.outcome === 'running' ? run.label : undefined
    if (count > 0 && run) this.sawAlive(run.endedAt ?? run.aliveAt ?? run.startedAt ?? this.plannedAt)
    const isRerun = record.runs.some(
      ({ trigger, outcome, order }) =>
        run && trigger?.plannedAt === this.plannedAt && outcome === 'succeeded' && order > run.order,
    )
    if (isRerun) this.finish('rerun')
    else if (run?.outcome === 'succeeded') this.finish('succeeded')
    // A run without a count has recorded the slot first.
    else if ((run && count === 0) || !mayGetAnother) this.finish('used')
  }

  sawAlive(wallMs: number): void {
    this.aliveAt = Math.max(this.aliveAt, wallMs)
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

  sawFreeKey(isSlotUsed: boolean, clock: Clock): void {
    this.#recoveredAt = Math.min(this.#recoveredAt, clock.now())
    this.isHeldByRunner = false
    this.isSlotUsed ||= isSlotUsed
    this.#freedAt ??= clock.now()
  }

  get hasRecordedEnd(): boolean {
    return this.#runner === undefined
  }

  /** Returns how long ago the last attempt recorded its end. Its host's clock counts only as far as this one saw. */
  sinceEndMs(clock: Clock): number {
    if (this.#runner !== undefined || this.#heldAt === undefined) return 0
    return Math.max(Math.min(clock.wall() - this.aliveAt, clock.now() - this.#heldAt), 0)
  }

  /** Until when an attempt that has no recorded end may need to store it after an outage, on the monotonic clock. */
  get recoversBy(): number {
    return this.#runner === undefined ? Number.NEGATIVE_INFINITY : this.#recoveredAt + RECOVERY_MS
  }

  /** When an attempt without a recorded end counts as crashed. A shutdown can free the key before it stores the end. */
  get crashedAt(): number {
    return Math.max(this.recoversBy, (this.#freedAt ?? Number.POSITIVE_INFINITY) + RECOVERY_MS)
  }
}

/** Other modules can read the fields, but only the methods change them. */
export type PlannedTime = Readonly<Time>

/** Each replica draws its own jitter, so that each is equally likely to come first. */
export function planTime(schedule: Schedule, plannedAt: number): PlannedTime {
  if (schedule.jitterMs === 0) return new Time(plannedAt, 0)
  const limitMs = Math.min(schedule.jitterMs, (windowEnd(schedule, plannedAt) - plannedAt) / 2)
  return new Time(plannedAt, Math.floor(schedule.jobs.host.settings.environment.random.next() * limitMs))
}

/** Packs into one small integer what a finished time needs if the wall clock steps back to it. */
export function packTime({ attempts, isSlotUsed }: PlannedTime, ending: Ending): number {
  return (attempts * 2 + Number(isSlotUsed)) * ENDINGS.length + ENDINGS.indexOf(ending)
}

export function unpackTime(plannedAt: number, packed: number): PlannedTime {
  const time = new Time(plannedAt, 0)
  const rest = Math.floor(packed / ENDINGS.length)
  time.state = ENDINGS[packed % ENDINGS.length] as Ending
  time.isSlotUsed = rest % 2 === 1
  time.attempts = Math.floor(rest / 2)
  return time
}
