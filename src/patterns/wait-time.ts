import type { PatternHost } from '../core/host.js'
import { type Denial, isPrecaution, MAX_PRECAUTION_MS, Precaution } from '../core/precaution.js'
import type { Clock, Timer } from '../runtime/environment.js'
import { BoundedMap } from '../util/bounded-map.js'

const MAX_KEYS = 1_000
/** During a precaution, a timer with little time left is checked at this interval. */
const RECHECK_MS = 50

/** The calls for one key share a measurement, because those that queue in the process send no requests. */
const precautionsByHost = new WeakMap<PatternHost, BoundedMap<string, Precaution>>()

/**
 * Measures the wait of a call that consists of several acquisitions. It stands still while the store withholds one of
 * them as a precaution. Tested in `test/unit/core/precaution.test.ts`.
 */
export class WaitTime {
  readonly #host: PatternHost
  readonly #key: string
  readonly #clock: Clock
  readonly #startedAt: number
  readonly #earlierMs: number

  constructor(host: PatternHost, key: string) {
    this.#host = host
    this.#key = key
    this.#clock = host.settings.environment.clock
    this.#startedAt = this.#clock.now()
    this.#earlierMs = this.#precaution?.elapsedMs(this.#startedAt) ?? 0
  }

  get #precaution(): Precaution | undefined {
    return precautionsByHost.get(this.#host)?.get(this.#key)
  }

  /** The time that counts towards `waitMs`. */
  get elapsedMs(): number {
    const now = this.#clock.now()
    const pausedMs = Math.max((this.#precaution?.elapsedMs(now) ?? 0) - this.#earlierMs, 0)
    return Math.max(now - this.#startedAt - Math.min(pausedMs, MAX_PRECAUTION_MS), 0)
  }

  get isPaused(): boolean {
    return this.#clock.now() < (this.#precaution?.endsAt ?? Number.NEGATIVE_INFINITY)
  }

  /** Calls `onEnd` once `ms` more have been counted. */
  timer(ms: number, onEnd: () => void): Pick<Timer, 'cancel'> {
    const endMs = this.elapsedMs + ms
    const check = () => {
      const leftMs = endMs - this.elapsedMs
      if (!this.#precaution || leftMs < 1) return onEnd()
      timer = this.#clock.timer(this.isPaused ? Math.max(leftMs, RECHECK_MS) : leftMs, check)
    }
    let timer = this.#clock.timer(ms, check)
    return { cancel: () => timer.cancel() }
  }

  onFailure(failure: Denial, sentAt: number, now: number): void {
    if (isPrecaution(failure)) {
      const byKey = precautionsByHost.get(this.#host) ?? new BoundedMap<string, Precaution>(MAX_KEYS)
      precautionsByHost.set(this.#host, byKey.setNewest(this.#key, this.#precaution ?? new Precaution()))
    }
    this.#precaution?.onFailure(failure, sentAt, now)
  }

  onGrant(now: number): void {
    this.#precaution?.end(now)
  }
}
