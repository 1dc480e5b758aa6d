/** Leases for unit tests: the real core on the memory store, with a manual clock. */
import { isDate } from 'node:util/types'
import type { Lease } from '../../core/lease.js'
import type { LeasesOptions, TryAcquireOptions } from '../../core/options.js'
import { createLeases, type Leases } from '../../leases.js'
import type { Environment } from '../../runtime/environment.js'
import { memoryServer } from '../../stores/memory.js'
import type { AllowUndefined } from '../../util/allow-undefined.js'
import * as check from '../../util/validate.js'
import { faultyStore } from '../faults/faulty-store.js'
import { SeededRandom } from '../simulation/random.js'
import { ManualClock } from './manual-clock.js'
import { withRisingTokens } from './rising-tokens.js'

const START_TIME = Date.UTC(2030, 0, 1)
const RUN_LIMIT_MS = 3_600_000
/** `lose()` waits for this many renewals, because a lease that it cannot delete may still be released. */
const LOSE_LIMIT_RENEWALS = 2_000

/** The options of `testLeases()`. */
export interface TestLeasesOptions extends Omit<LeasesOptions, 'environment'> {
  /** The initial wall-clock time, from which `once()` derives its slots. Default: 2030-01-01T00:00:00Z. */
  readonly now?: Date | number
}

/** A `Leases` instance and the controls for its surroundings. The methods can be destructured. */
export interface TestLeases extends AsyncDisposable {
  /** Pass this to the code under test. */
  readonly leases: Leases
  /** Another process on the same store. `disconnect()` does not affect it. */
  readonly other: Leases
  /** Moves the clock forward and runs the renewals, retries and timeouts that become due. */
  advance(ms: number): Promise<void>
  /** Advances the clock until `promise` settles, and returns its result. Rejects after `limitMs` (default 1 hour). */
  runUntil<T>(promise: PromiseLike<T>, limitMs?: number): Promise<T>
  /** Holds the key in `other` until the lease is released. Rejects if the key is held. */
  hold(key: string, options?: AllowUndefined<TryAcquireOptions>): Promise<Lease>
  /**
   * Deletes the lease that `leases` holds. Advances the clock, if necessary, until its signal has aborted. The loss
   * normally has the reason `missing`. It is `expired` if no renewal can reach the store, as after `disconnect()` or
   * with `heartbeat: false`.
   *
   * A read lease cannot be deleted, so the call rejects if its renewals keep succeeding. Call `disconnect()` first,
   * which lets your other leases expire too.
   */
  lose(key: string): Promise<void>
  /** Makes every store call of `leases` fail until `reconnect()`. */
  disconnect(): void
  reconnect(): void
  /** Closes both instances, advancing the clock as needed. */
  close(): Promise<void>
}

/**
 * Creates leases for a unit test. They use no real timers, so they work with or without fake timers and never keep the
 * process running.
 *
 * Fake timers cannot speed up a `Leases` from `createLeases()` or `connect()`, because holdfast saves the timer
 * functions when it is imported. The label of `leases` is `test` by default, and that of `other` is `other`.
 *
 * Fencing tokens keep rising from one call to the next, and from one test run to the next, so tests can share a fenced
 * database. Compare tokens with each other, because their values differ in each run.
 *
 * If `onAlert` makes an HTTP request, mock it. `advance()` does not wait for a real request, so holdfast would think
 * that the request has timed out, and send the alert again.
 * @example
 * ```ts
 * import { testLeases } from 'holdfast/testing'
 *
 * const { leases, lose } = testLeases()
 * const lease = await leases.acquire('report')
 * await lose('report')
 * console.log(lease.signal.aborted) // true
 * ```
 */
export function testLeases(options: AllowUndefined<TestLeasesOptions> = {}): TestLeases {
  check.notBuiltIn('testLeases', options)
  const { now = START_TIME, label = 'test', ...leasesOptions } = options
  if ('environment' in options)
    throw new TypeError('testLeases: unknown option "environment". To supply a clock, use createLeases')
  const startTime = isDate(now) ? now.getTime() : now
  check.integer('now', startTime, [0, Number.MAX_SAFE_INTEGER], 'a valid Date or a number of milliseconds')
  const clock = new ManualClock(startTime)
  const host = { identity: null, now: () => clock.now() }
  const environment: Environment = { clock, host, random: new SeededRandom('testLeases') }
  const server = memoryServer({ environment, detachable: true })
  const store = faultyStore(withRisingTokens(server.connect()), { clock })
  const leases = createLeases(store, { label, ...leasesOptions, environment })
  const { observe: _, ...sharedOptions } = leasesOptions
  const other = createLeases(withRisingTokens(server.connect()), { ...sharedOptions, label: 'other', environment })
  const close = async () => {
    store.heal()
    await runUntil(clock, Promise.all([leases.close(), other.close()]), Number.MAX_SAFE_INTEGER)
  }
  return {
    leases,
    other,
    async advance(ms) {
      check.duration('ms', ms, Number.MAX_SAFE_INTEGER)
      await clock.advance(ms)
    },
    runUntil: (promise, limitMs = RUN_LIMIT_MS) => runUntil(clock, promise, limitMs),
    hold: (key, holdOptions) => other.acquire(key, { ...holdOptions, waitMs: 0 }),
    lose: (key) => lose(clock, leases, other, key),
    disconnect: () => store.fail('none'),
    reconnect: () => store.heal(),
    close,
    [Symbol.asyncDispose]: close,
  }
}

async function runUntil<T>(clock: ManualClock, promise: PromiseLike<T>, limitMs: number): Promise<T> {
  check.duration('limitMs', limitMs, Number.MAX_SAFE_INTEGER)
  if (typeof promise?.then !== 'function') throw new TypeError('runUntil needs a promise: runUntil(work())')
  let isSettled = false
  const settle = () => {
    isSettled = true
  }
  promise.then(settle, settle)
  await clock.advance(limitMs, () => isSettled)
  if (isSettled) return promise
  throw new Error(
    `runUntil timed out: the promise is still pending after ${limitMs} ms on the test clock. ` +
      'Check whether it waits for a key that is never released, for I/O or for a timer of its own',
  )
}

async function lose(clock: ManualClock, leases: Leases, other: Leases, key: string): Promise<void> {
  const isHeld = () => leases.heldKeys().includes(key)
  // Let an acquisition that the test has just started finish.
  await clock.advance(0)
  if (!isHeld()) throw new Error(`cannot lose ${JSON.stringify(key)}: it is not held. Start the work before lose()`)
  let isLost = false
  let renewals = 0
  const unsubscribe = leases.observe((event) => {
    isLost ||= event.type === 'lost' && event.key === key
    if (event.type === 'renewed' && event.key === key) renewals++
  })
  const lastDeadline = clock.lastDeadline()
  const isEndless = (): boolean => renewals >= LOSE_LIMIT_RENEWALS && clock.now() > lastDeadline
  await other.revoke(key, { force: true })
  // A holder that is disconnected or has no heartbeat notices only at its deadline.
  await clock.advance(Number.MAX_SAFE_INTEGER, () => isLost || !isHeld() || isEndless())
  unsubscribe()
  if (isLost || !isHeld()) return
  throw new Error(
    `cannot lose ${JSON.stringify(key)}: the lease is still renewed after its key was deleted, as a read lease is. ` +
      'To let it expire, call disconnect(), and then advance() by its TTL',
  )
}
