/**
 * Time and randomness as an injectable dependency. Only modules in this directory use the system's clocks, timers and
 * random numbers. All other code takes an {@link Environment}, so that it can run in a deterministic simulation.
 */
import * as timers from 'node:timers'
import type { Cancellation } from '../store.js'
import { ownListener } from '../util/abort-listeners.js'
import type { Clock } from './clock.js'
import { type HostClock, systemHostClock, systemSuspendMeter } from './host-clock.js'
import { loadLibc } from './libc.js'
import { randomBytes, randomText } from './random-bytes.js'
import { hasRequestTimers, RequestClock } from './request-clock.js'
import { SystemClock } from './system-clock.js'

export type { Clock, Timer, TimerOptions } from './clock.js'
export type { HostClock } from './host-clock.js'

/** The source of random numbers and unique IDs. */
export interface Random {
  /** Returns a uniformly distributed number in [0, 1), for jitter. */
  next(): number
  /** Returns 160 random bits as a string that is suitable as a secret. */
  id(): string
}

/** The clocks and random numbers that holdfast uses. Replace them to test in virtual time. */
export interface Environment {
  readonly clock: Clock
  readonly host: HostClock
  readonly random: Random
}

/**
 * Resolves after `ms` on `clock`, or as soon as `signal` aborts. Never rejects. The timer keeps the process running
 * only with `keepAlive`.
 * @example
 * ```ts
 * import { sleep, systemEnvironment } from 'holdfast'
 *
 * await sleep(systemEnvironment().clock, 100, { keepAlive: true })
 * ```
 */
export function sleep(
  clock: Clock,
  ms: number,
  options: { signal?: Cancellation | undefined; keepAlive?: boolean | undefined } = {},
): Promise<void> {
  const { signal, keepAlive = false } = options
  return new Promise((resolve) => {
    if (signal?.aborted) return resolve()
    const done = ownListener(() => {
      timer.cancel()
      signal?.removeEventListener('abort', done)
      resolve()
    })
    const timer = clock.timer(ms, done, { keepAlive })
    signal?.addEventListener('abort', done)
  })
}

/** Resolves in the next event loop iteration, after all pending promise callbacks have run. */
export function nextLoopIteration(): Promise<void> {
  return new Promise((resolve) => setImmediate(resolve))
}

const realSetImmediate = timers.setImmediate

/** Like {@link nextLoopIteration}, but also resolves while an application's test has installed fake timers. */
export function nextRealLoopIteration(): Promise<void> {
  return new Promise((resolve) => realSetImmediate(resolve))
}

const systemRandom: Random = {
  next: () => randomBytes(4).readUInt32LE() / 2 ** 32,
  id: () => randomText(20),
}

let shared: Environment | undefined

/**
 * Returns the shared environment that uses the system's clocks and random numbers.
 * @example
 * ```ts
 * import { systemEnvironment } from 'holdfast'
 * import { connect } from 'holdfast/connect'
 *
 * // Keep the real clocks and owner tokens, but remove the jitter from retries.
 * const system = systemEnvironment()
 * const environment = { ...system, random: { ...system.random, next: () => 0.5 } }
 * await using leases = await connect('redis://localhost:6379', { environment })
 * ```
 */
export function systemEnvironment(): Environment {
  if (shared) return shared
  const libc = loadLibc()
  shared = {
    clock: hasRequestTimers() ? new RequestClock() : new SystemClock(systemSuspendMeter(libc)),
    host: systemHostClock(libc),
    random: systemRandom,
  }
  return shared
}
