import { StoreUnavailableError, StoreUnsafeError } from '../errors.js'
import type { Timer } from '../runtime/environment.js'
import { formatDuration } from '../util/format-duration.js'
import { shortMessage } from '../util/short-form.js'
import { graceWarningOf } from './messages.js'
import type { ResolvedAcquireOptions } from './options.js'

/** A failover should pass in silence, but the warning must come within one TTL. */
const PATIENCE = { ttlShare: 0.9, maxMs: 30_000 }
/** The part of that time that is left after the first failure. A blocked process notices its own timeout late. */
const SECOND_CHANCE = 0.25
const REMIND_MS = 600_000
/** However many callers are failing, a store gets one warning in each period of this length. */
const PERIOD_MS = 60_000

type Options = Pick<ResolvedAcquireOptions, 'environment' | 'ttlMs' | 'callTimeoutMs' | 'warn'>

/** A restart grace period has a warning of its own, and a lease that is held or lost shows that the store responds. */
export const isStoreFailure = (error: unknown): boolean =>
  (error instanceof StoreUnavailableError || error instanceof StoreUnsafeError) && !graceWarningOf(error)

interface Streak {
  readonly since: number
  warnAt: number
  toError(): unknown
}

/**
 * Warns when a caller that keeps retrying has met only failures for some time. A store cannot recognize every refusal
 * that will not heal by itself, and an unlimited wait would hide it.
 */
export class FailureStreak {
  readonly #options: Options
  readonly #consequence: string
  #streak: Streak | undefined
  #timer: Timer | undefined

  /** `consequence` is a sentence with which the warning begins. */
  constructor(options: Options, consequence?: string) {
    this.#options = options
    this.#consequence = consequence ? `${consequence} ` : ''
  }

  /** `toError` is called only for a warning. */
  onFailure(attemptedAt: number, toError: () => unknown): void {
    const { clock } = this.#options.environment
    const streak = this.#extend(attemptedAt, toError)
    this.#timer ??= clock.timer(Math.max(streak.warnAt - clock.now(), 0), () => {
      this.#timer = undefined
      this.#warn(streak)
    })
  }

  /**
   * Replaces `onFailure` for a caller that tries so seldom that the store may have recovered unnoticed. Only a failure
   * causes the warning. Returns the time until the caller must try again, so that the warning is not late.
   */
  onRareFailure(attemptedAt: number, error: unknown): number {
    const { clock } = this.#options.environment
    const streak = this.#extend(attemptedAt, () => error)
    if (clock.now() >= streak.warnAt) this.#warn(streak)
    return Math.ceil(streak.warnAt - clock.now())
  }

  #extend(attemptedAt: number, toError: () => unknown): Streak {
    const { environment, ttlMs } = this.#options
    const patienceMs = Math.min(ttlMs * PATIENCE.ttlShare, PATIENCE.maxMs)
    const warnAt = Math.max(attemptedAt + patienceMs, environment.clock.now() + patienceMs * SECOND_CHANCE)
    this.#streak ??= { since: attemptedAt, warnAt, toError }
    return Object.assign(this.#streak, { toError })
  }

  #warn(streak: Streak): void {
    const now = this.#options.environment.clock.now()
    streak.warnAt = now + REMIND_MS
    const message =
      `${this.#consequence}Still retrying after ${formatDuration(now - streak.since)} in which every attempt failed: ` +
      shortMessage(streak.toError())
    this.#options.warn('HOLDFAST_STORE_FAILING', message, String(Math.floor(now / PERIOD_MS)))
  }

  /** A step that does not end at once is waiting for a holder, or has a streak of its own, so it ends this one. */
  during<T>(step: T): T {
    if (!this.#streak) return step
    const timer = this.#options.environment.clock.timer(this.#options.callTimeoutMs, () => this.end())
    const cancel = () => timer.cancel()
    Promise.resolve(step).then(cancel, cancel)
    return step
  }

  /** Call this when the store has answered, and when the caller stops retrying. */
  end(): void {
    this.#timer?.cancel()
    this.#timer = this.#streak = undefined
  }
}
