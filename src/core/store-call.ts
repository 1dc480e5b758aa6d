/** Calls store methods defensively: a store may throw, hang or return an invalid response. */
import { inspect } from 'node:util'
import { StoreError, StoreUnsafeError } from '../errors.js'
import { inRootContext } from '../runtime/async-context.js'
import type { Clock } from '../runtime/environment.js'
import type { ClaimRef, HeldRef, ReleaseOutcome, Store, Watch } from '../store.js'
import { backoff } from '../util/backoff.js'
import { CallContext } from '../util/cancellation.js'
import { formatMs } from '../util/message-style.js'

/** The timer options for the timeout of a call that the application is waiting for. */
export const CALL_TIMER = { keepAlive: true, afterIo: true } as const

const RELEASED: ReleaseOutcome = { kind: 'released' }

/** A store call timed out. The store may have executed the request, or may still execute it. */
export class CallTimeoutError extends StoreError {
  constructor(ms: number) {
    super(`timed out: no response within ${formatMs(ms)}`, 'unknown')
  }
}

export function invalidResponseError(operation: string, response: unknown): StoreError {
  const text = inspect(response, { breakLength: Number.POSITIVE_INFINITY })
  return new StoreError(`the store returned an invalid response to ${operation}: ${text}`, 'unknown')
}

/** Guards against a faulty store that grants a lease without a fencing token or a finite TTL. */
export const isValidGrant = (outcome: { readonly fence: unknown; readonly ttlMs: unknown }): boolean =>
  typeof outcome.fence === 'bigint' && Number.isFinite(outcome.ttlMs)

/** Returns the effect that a failed call may have had on the store. */
export function effectOf(error: unknown): StoreError['effect'] {
  if (error instanceof StoreUnsafeError) return 'none'
  return error instanceof StoreError ? error.effect : 'unknown'
}

/** Calls a store outside the caller's async context, and turns a synchronous throw into a rejection. */
export function callStore<T>(operation: () => Promise<T>): Promise<T> {
  try {
    return Promise.resolve(inRootContext(operation))
  } catch (error) {
    return Promise.reject(error)
  }
}

type CallResult<T> = { readonly value: T } | { readonly error: unknown }

/** Calls a store and resolves with its value or error. A response that arrives after the timeout is ignored. */
export const callWithTimeout = <T>(
  clock: Clock,
  timeoutMs: number,
  operation: (call: CallContext) => Promise<T>,
): Promise<CallResult<T>> =>
  new Promise((resolve) => startCall(clock, timeoutMs, operation, new CallContext(), resolve))

/** The callback form of {@link callWithTimeout}. Calls `onResult` exactly once. */
function startCall<T>(
  clock: Clock,
  timeoutMs: number,
  operation: (call: CallContext) => Promise<T>,
  call: CallContext,
  onResult: (result: CallResult<T>) => void,
): void {
  let isDone = false
  const finish = (result: CallResult<T>) => {
    if (isDone) return
    isDone = true
    timer.cancel()
    onResult(result)
  }
  callStore(() => operation(call)).then(
    (value) => finish({ value }),
    (error) => finish({ error }),
  )
  const onTimeout = () => {
    finish({ error: new CallTimeoutError(timeoutMs) })
    call.abort()
  }
  const timer = clock.timer(timeoutMs, onTimeout, CALL_TIMER)
}

export interface UnconfirmedRelease {
  readonly kind: 'unknown'
  /** The error of the last attempt. */
  readonly error: unknown
  /** The store may have executed one of the attempts. */
  readonly mayHaveExecuted: boolean
}

/**
 * Releases a lease or queue entry, retrying failures until `deadline`. If an earlier attempt may have been executed,
 * `absent` is reported as `released`, because that attempt is the most likely cause.
 */
export function releaseWithRetry(
  store: Store,
  clock: Clock,
  ref: ClaimRef,
  deadline: number,
  limits: { readonly callTimeoutMs: number },
  keepMs: () => number = () => 0,
): Promise<ReleaseOutcome | UnconfirmedRelease> {
  return new Promise((resolve) => {
    let mayHaveExecuted = false
    let retries = 0
    const release = () => {
      const timeoutMs = Math.min(limits.callTimeoutMs, Math.max(deadline - clock.now(), 1))
      startCall(clock, timeoutMs, (call) => store.release(ref, call), new CallContext(keepMs()), onResult)
    }
    const onResult = (result: CallResult<ReleaseOutcome>) => {
      if ('value' in result && isReleaseOutcome(result.value)) return resolve(mayHaveExecuted ? RELEASED : result.value)
      mayHaveExecuted ||= 'value' in result || effectOf(result.error) !== 'none'
      const pauseMs = backoff(retries++, 1, { baseMs: 20, capMs: limits.callTimeoutMs / 4 })
      if (clock.now() + pauseMs >= deadline) {
        const error = 'error' in result ? result.error : invalidResponseError('release', result.value)
        return resolve({ kind: 'unknown', error, mayHaveExecuted })
      }
      clock.timer(pauseMs, release, { keepAlive: true })
    }
    release()
  })
}

/** An invalid response must not cause an exception, which would replace the error of the caller's own work. */
const isReleaseOutcome = (outcome: ReleaseOutcome | undefined): outcome is ReleaseOutcome =>
  outcome?.kind === 'released' || outcome?.kind === 'absent'

/**
 * Subscribes to hints without waiting for the subscription. `onSettled` receives the store's watch once it is active,
 * or `null` if subscribing failed, in which case the caller relies on polling. Returns `undefined` if the store does
 * not support hints.
 */
export function subscribeToHints(
  store: Store,
  ref: ClaimRef | HeldRef,
  onHint: () => void,
  onSettled?: (watch: Watch | null) => void,
): Watch | undefined {
  if (!store.watch) return undefined
  const subscription = new HintSubscription()
  subscription.start(store, ref, onHint, onSettled)
  return subscription
}

/** A watch that can be closed before the store has finished subscribing. */
class HintSubscription implements Watch {
  readonly #call = new CallContext()
  #inner: Watch | undefined

  start(
    store: Store,
    ref: ClaimRef | HeldRef,
    onHint: () => void,
    onSettled: ((watch: Watch | null) => void) | undefined,
  ): void {
    const call = this.#call
    const hint = () => call.aborted || onHint()
    callStore(() => store.watch?.(ref, hint, call) ?? Promise.reject()).then(
      (watch) => {
        if (call.aborted) return closeQuietly(watch)
        this.#inner = watch
        onSettled?.(watch)
      },
      () => call.aborted || onSettled?.(null),
    )
  }

  close(): void {
    this.#call.abort()
    closeQuietly(this.#inner)
  }
}

function closeQuietly(watch: Watch | undefined): void {
  try {
    if (watch) inRootContext(() => watch.close())
  } catch {
    // The failure must not interrupt an acquisition or release. Further hints from this watch are ignored.
  }
}
