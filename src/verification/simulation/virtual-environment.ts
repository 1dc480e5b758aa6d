import type { Environment } from '../../runtime/environment.js'
import type { AllowUndefined } from '../../util/allow-undefined.js'
import { type ClockOptions, VirtualClock } from './clock.js'
import { SeededRandom } from './random.js'
import { Scheduler } from './scheduler.js'

/** A deterministic {@link Environment}: the same seed produces the same run. */
export interface VirtualEnvironment extends Environment {
  readonly clock: VirtualClock
  readonly random: SeededRandom
  readonly scheduler: Scheduler
  /** Creates another machine on the same scheduler, with its own clock and random number generator. */
  machine(name: string, options?: AllowUndefined<ClockOptions>): VirtualEnvironment
  /** Advances simulated time by `ms`. */
  advance(ms: number): Promise<void>
  /** Advances simulated time until `work` settles. See {@link Scheduler.runUntil}. */
  runUntil<T>(work: Promise<T>, limitMs?: number): Promise<T>
}

/**
 * Starts a simulation and returns the environment of its first machine.
 * @example
 * ```ts
 * import { virtualEnvironment } from 'holdfast/simulation'
 *
 * const environment = virtualEnvironment('seed')
 * environment.clock.timer(60_000, () => console.log('one simulated minute later'))
 * await environment.advance(60_000)
 * ```
 */
export function virtualEnvironment(
  seed: string | number,
  options: AllowUndefined<ClockOptions> = {},
): VirtualEnvironment {
  return createMachine(new Scheduler(), new SeededRandom(seed), options)
}

function createMachine(
  scheduler: Scheduler,
  random: SeededRandom,
  options: AllowUndefined<ClockOptions>,
): VirtualEnvironment {
  const clock = new VirtualClock(scheduler, options)
  return {
    clock,
    host: clock.host,
    random,
    scheduler,
    machine: (name, { identity = name, ...overrides } = {}) =>
      createMachine(scheduler, random.fork(name), { identity, ...overrides }),
    advance: (ms) => scheduler.advance(ms),
    runUntil: (work, limitMs) => scheduler.runUntil(work, limitMs),
  }
}
