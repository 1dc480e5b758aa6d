import type { Clock } from '../../runtime/environment.js'
import { type BatchedTimer, TimerBatches, type TimerTarget, toleranceOf } from '../../util/timer-batches.js'

/** Grace periods differ for every request, so their ends are rounded up to a multiple of this to share a timer. */
const GRACE_STEP_MS = 8

/** The timers that limit waits for members. Requests that are sent together share one. */
export class ReplyTimers {
  readonly clock: Clock
  readonly #batches: TimerBatches

  constructor(clock: Clock) {
    this.clock = clock
    this.#batches = new TimerBatches(clock, { afterIo: true })
  }

  timeout(target: TimerTarget, now: number, ms: number): BatchedTimer {
    return this.#batches.add(target, now + ms, toleranceOf(ms))
  }

  /** Calls the target at about `dueAt`, or at `limit` if that is earlier. */
  grace(target: TimerTarget, dueAt: number, limit: number): BatchedTimer {
    return this.#batches.add(target, Math.min(Math.ceil(dueAt / GRACE_STEP_MS) * GRACE_STEP_MS, limit), 0)
  }
}
