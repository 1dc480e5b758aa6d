/** The pauses of a schedule's loops. */
import { MAX_MS } from '../../core/options.js'
import type { Clock, Environment, Random } from '../../runtime/environment.js'
import { backoff } from '../../util/backoff.js'

const MAX_SLEEP_MS = 60_000
/** The pauses while a planned time or a trigger is waiting to start. */
export const START_POLL = { baseMs: 200, capMs: 2_000 }
export const HISTORY_POLL = { baseMs: 500, capMs: 30_000 }
/** Until the end of a run is stored, the other replicas may take it for dead. */
const UNSAVED_POLL = { baseMs: 500, capMs: 1_000 }
/** A store that can be read and has refused this many writes is not recovering from an outage. */
const MAX_PROMPT_WRITES = 60

/** Returns the pause before a schedule tries again to store the end of a run. */
export function unsavedPauseMs(tries: number, refusals: number, random: Random): number {
  if (refusals >= MAX_PROMPT_WRITES) return backoff(refusals, random.next(), HISTORY_POLL)
  return tries === 0 ? 0 : backoff(tries - 1, random.next(), UNSAVED_POLL)
}

/** A sleep that can end early. The caller checks afterwards what is due. */
export class Sleeper {
  readonly #clock: Clock
  #wake: (() => void) | undefined

  constructor(clock: Clock) {
    this.#clock = clock
  }

  /** Timers do not follow the wall clock, so a long sleep is cut short. */
  sleep(ms: number, options?: Parameters<Clock['timer']>[2]): Promise<void> {
    const limitMs = this.#clock.hasSteadyWall ? MAX_MS : MAX_SLEEP_MS
    return new Promise((resolve) => {
      const timer = this.#clock.timer(Math.min(Math.ceil(ms), limitMs), () => this.wake(), options)
      this.#wake = () => {
        timer.cancel()
        resolve()
      }
    })
  }

  wake(): void {
    this.#wake?.()
    this.#wake = undefined
  }
}

/** Counts consecutive tries, and spaces them out. */
export class Tries {
  count = 0
  /** The earliest moment of the next one, on the monotonic clock. */
  tryAt = Number.NEGATIVE_INFINITY
  readonly #environment: Environment

  constructor(environment: Environment) {
    this.#environment = environment
  }

  add(bounds = START_POLL): void {
    const { clock, random } = this.#environment
    this.tryAt = clock.now() + backoff(this.count++, random.next(), bounds)
  }

  reset(): void {
    this.count = 0
    this.tryAt = Number.NEGATIVE_INFINITY
  }
}
