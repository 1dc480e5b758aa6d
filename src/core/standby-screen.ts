/**
 * Decides about a call during a drain, if no job is seen to await it. It may be a job's callback, which should get its
 * key, or a standby, which should not. Tested in `test/unit/core/call-gate.test.ts`.
 */
import { untilAwaited } from '../runtime/call-marker.js'
import { type Clock, sleep } from '../runtime/environment.js'
import { LazyAbortController, onAbort } from '../util/cancellation.js'
import type { ActiveLease } from './active-lease.js'
import type { AcquireRequest } from './options.js'

/** A call that has waited this long is taken for a standby. */
export const PATIENCE_MS = 5_000
/** How often a drain looks whether a call has to wait. */
const POLL_MS = 50

/** A call that has begun to acquire its keys. */
export interface Waiter {
  /** Whether it has found that it cannot have them at once. */
  readonly isWaiting: boolean
  cancel(reason: unknown): void
}

export interface ScreenedCall {
  readonly request: AcquireRequest
  readonly startedAt: number
  /** Earlier than `startedAt` if the call repeats one that has timed out. */
  readonly waitsSince: number
  waiter: Waiter | undefined
  resolve: (result: unknown) => void
}

export interface Drain {
  readonly drainMs: number
  readonly acceptCalls: boolean
  readonly error: Error
}

/** A lease, or the parts of a composite one. A group has no value, and releases its own keys if the call fails. */
type Grant = ActiveLease | { readonly leases: readonly ActiveLease[]; release(): Promise<unknown> } | undefined

const isLost = (grant: Grant): boolean =>
  !!grant && ('leases' in grant ? grant.leases : [grant]).some(({ isHeld }) => !isHeld)

/** A failure is a refusal or a rejected promise. */
export const isGrant = (result: unknown): result is Grant =>
  !(result instanceof Promise || (result && 'isBusy' in (result as object)))

export class StandbyScreen {
  readonly drain: Drain
  readonly #clock: Clock
  readonly #closedAt: number
  readonly #isAwaitedByJob: () => boolean
  readonly #ended = new AbortController()

  constructor(clock: Clock, drain: Drain, isAwaitedByJob: () => boolean) {
    this.drain = drain
    this.#clock = clock
    this.#closedAt = clock.now()
    this.#isAwaitedByJob = isAwaitedByJob
  }

  end(): void {
    this.#ended.abort()
  }

  /** Makes the caller wait for a function of this class, whose stack trace then shows who awaits the call. */
  add(call: ScreenedCall): void {
    if (call.request.waitMs === 0 && !call.request.isOnce) return
    const { resolve } = call
    resolve(this.#decide(call))
  }

  async #decide(call: ScreenedCall): Promise<unknown> {
    const { request, waiter, waitsSince } = call
    const { error } = this.drain
    const settled = new LazyAbortController()
    let result: unknown
    const done = new Promise<void>((resolve) => {
      call.resolve = (value) => {
        result = value
        resolve()
        settled.abort()
      }
    })
    const isStandby = () => this.#clock.now() - waitsSince >= PATIENCE_MS
    const wasStandby = isStandby()
    let hasWaited = waiter?.isWaiting
    await untilAwaited()
    let isNeeded = this.#isAwaitedByJob()
    while (!settled.aborted && !isNeeded) {
      if (request.isOnce || isStandby()) waiter?.cancel(error)
      hasWaited ||= waiter?.isWaiting
      await sleep(this.#clock, POLL_MS, { signal: settled })
      // The job may have begun to await the call meanwhile.
      isNeeded = isStandby() && this.#isAwaitedByJob()
    }
    await done
    if (isNeeded || request.isOnce || !isGrant(result)) return result
    const isInDoubt = hasWaited && waitsSince <= this.#closedAt
    if (!wasStandby && (!isInDoubt || ((await this.#jobsGoOn(call)) && !isLost(result)))) return result
    if (result && 'releaseInBackground' in result) result.releaseInBackground()
    else await result?.release()
    throw request.signal?.aborted ? request.signal.reason : error
  }

  /** Holds back the work of a call. If the jobs end without it, it was not theirs. */
  async #jobsGoOn({ request: { signal, waitMs }, startedAt }: ScreenedCall): Promise<boolean> {
    const signals = signal ? [this.#ended.signal, signal] : [this.#ended.signal]
    if (signals.some(({ aborted }) => aborted)) return false
    const ended = new LazyAbortController()
    const unsubscribes = signals.map((each) => onAbort(each, () => ended.abort()))
    const until = Math.min(this.#closedAt + Math.min(this.drain.drainMs / 2, PATIENCE_MS), startedAt + waitMs)
    const ms = until - this.#clock.now()
    if (ms > 0) await sleep(this.#clock, ms, { signal: ended })
    for (const unsubscribe of unsubscribes) unsubscribe()
    return !ended.aborted
  }
}
