import type { Clock, Environment, Timer, TimerOptions } from '../../../runtime/environment.js'
import type { SharedState } from '../../thread-common/shared-state.js'

/** The application's clock as the worker sees it. It is never ahead, so the deadlines that it yields err early. */
export class FollowerClock implements Clock {
  readonly now: () => number
  readonly #own: Environment
  #pausesFrom = Number.NEGATIVE_INFINITY

  constructor(own: Environment, shared: SharedState) {
    this.#own = own
    this.now = shared.followClock(own.host)
  }

  wall(): number {
    return this.#own.clock.wall()
  }

  timer(ms: number, callback: () => void, options?: TimerOptions): Timer {
    return this.#own.clock.timer(ms, callback, options)
  }

  longestPauseSince(since: number): number {
    const { clock } = this.#own
    return clock.longestPauseSince?.(Math.max(clock.now() - (this.now() - since), this.#pausesFrom)) ?? 0
  }

  /** For a pause that the worker made on purpose. */
  forgetPauses(): void {
    this.#pausesFrom = this.#own.clock.now()
  }
}
