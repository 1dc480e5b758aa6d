import type { LossReason } from './store.js'
import { displayText } from './util/display-text.js'

/** A message quotes keys, labels and server text, and ends up in logs. The error's other fields keep the raw text. */
const forLog = (message: string): string => (typeof message === 'string' ? displayText(message) : message)

const ordinaryHasInstance = Function.prototype[Symbol.hasInstance]

/**
 * Makes `instanceof` accept errors from another copy of this module, such as the CommonJS build. Subclasses without a
 * brand of their own keep the ordinary prototype check.
 */
function brand(errorClass: { readonly prototype: Error }, name: string): void {
  const symbol = Symbol.for(`holdfast.${name}`)
  Object.defineProperty(errorClass.prototype, symbol, { value: true })
  // Bundlers rename classes, and `error.name` is derived from the class name.
  Object.defineProperty(errorClass, 'name', { value: name })
  Object.defineProperty(errorClass, Symbol.hasInstance, {
    value(this: unknown, value: unknown): boolean {
      if (this !== errorClass) return ordinaryHasInstance.call(this, value)
      try {
        return typeof value === 'object' && value !== null && symbol in value && !Object.hasOwn(value, symbol)
      } catch {
        // Work can throw a proxy that refuses every question.
        return false
      }
    },
  })
}

/** The codes that this release reports. A later one may add more, so `LeaseError.code` remains a `string`. */
export type LeaseErrorCode =
  | 'ERR_LEASE_BAD_RECORD'
  | 'ERR_LEASE_CLOSED'
  | 'ERR_LEASE_FENCE_SCOPE'
  | 'ERR_LEASE_HELD'
  | 'ERR_LEASE_LOST'
  | 'ERR_LEASE_NO_JOB'
  | 'ERR_LEASE_NOT_READY'
  | 'ERR_LEASE_OVERLOADED'
  | 'ERR_LEASE_OWN_KEY'
  | 'ERR_LEASE_SLOT_FAILED'
  | 'ERR_LEASE_STALE_FENCE'
  | 'ERR_LEASE_UNAVAILABLE'
  | 'ERR_LEASE_UNSAFE'
  | 'ERR_LEASE_UNSUPPORTED'

/**
 * The base class of the errors that lease operations and fence guards report. `code` is stable; messages may change
 * between releases. Invalid arguments throw `TypeError` or `RangeError` instead, and stores throw {@link StoreError}.
 */
export class LeaseError extends Error {
  static {
    brand(LeaseError, 'LeaseError')
  }
  /** One of the values of `LeaseErrorCode`. Unlike the message, it stays the same between releases. */
  readonly code: string
  constructor(code: string, message: string, options?: ErrorOptions) {
    super(forLog(message), options)
    this.name = new.target.name
    this.code = code
  }
}

/** `ERR_LEASE_HELD`: the key was still held when `waitMs` ran out. */
export class AcquireTimeoutError extends LeaseError {
  static {
    brand(AcquireTimeoutError, 'AcquireTimeoutError')
  }
  /** The key that the call waited for. */
  readonly key: string
  /** The holder's label, if the store reported it. */
  readonly holder: string | undefined
  /** How long the call waited. */
  readonly waitedMs: number
  /** How many times the call asked the store. */
  readonly attempts: number
  constructor(
    message: string,
    details: { key: string; holder: string | undefined; waitedMs: number; attempts: number },
  ) {
    super('ERR_LEASE_HELD', message)
    this.key = details.key
    this.holder = details.holder
    this.waitedMs = details.waitedMs
    this.attempts = details.attempts
  }
}

/** `ERR_LEASE_LOST`: the lease is no longer held, so further work is not protected. */
export class LeaseLostError extends LeaseError {
  static {
    brand(LeaseLostError, 'LeaseLostError')
  }
  /** The key of the lost lease. */
  readonly key: string
  /** The fencing token of the lost lease. */
  readonly fence: bigint
  /** Why the lease ended. `work-failed` is no loss: the work has rejected with the error in `cause`. */
  readonly reason: LossReason | 'work-failed'
  /** How long the lease was held. */
  readonly heldForMs: number
  /** How long after the deadline the loss was detected. A large value means that the process was blocked or paused. */
  readonly lateByMs: number
  /** If the lease expired after a long block or pause of the process: its length so far, to within about 100 ms. */
  declare readonly blockedMs?: number
  /** Set by `run()`: the return value of work that completed although its lease was lost. */
  readonly result: unknown
  constructor(
    message: string,
    details: {
      key: string
      fence: bigint
      reason: LossReason | 'work-failed'
      heldForMs: number
      lateByMs: number
      blockedMs?: number
      result?: unknown
    },
    options?: ErrorOptions,
  ) {
    super('ERR_LEASE_LOST', message, options)
    this.key = details.key
    this.fence = details.fence
    this.reason = details.reason
    this.heldForMs = details.heldForMs
    this.lateByMs = details.lateByMs
    if (details.blockedMs !== undefined) this.blockedMs = details.blockedMs
    this.result = details.result
  }

  /** Serializes the fencing token as a string, because JSON numbers lose precision above 2^53. */
  toJSON(): Record<string, unknown> {
    const { name, code, message, key, fence, reason, heldForMs, lateByMs, blockedMs } = this
    return {
      name,
      code,
      message,
      key,
      fence: String(fence),
      reason,
      heldForMs,
      lateByMs,
      ...(blockedMs && { blockedMs }),
    }
  }
}

/**
 * `ERR_LEASE_UNAVAILABLE`: a store call failed or timed out, so the state of the key is unknown.
 * `ERR_LEASE_NOT_READY`: the store responds but cannot grant leases yet, as during a restart grace period.
 */
export class StoreUnavailableError extends LeaseError {
  static {
    brand(StoreUnavailableError, 'StoreUnavailableError')
  }
  /** With `ERR_LEASE_NOT_READY`: the reason why the store is not ready. */
  readonly why: string | undefined
  /** With `ERR_LEASE_NOT_READY`: how long to wait before retrying. */
  readonly retryAfterMs: number | undefined
  /** The individual errors, if there are several: one per quorum member, or per lease that failed to release. */
  readonly errors: readonly unknown[]
  constructor(
    message: string,
    details: { notReady?: { why: string; retryAfterMs: number }; errors?: readonly unknown[] } = {},
    options?: ErrorOptions,
  ) {
    super(details.notReady ? 'ERR_LEASE_NOT_READY' : 'ERR_LEASE_UNAVAILABLE', message, options)
    this.why = details.notReady?.why
    this.retryAfterMs = details.notReady?.retryAfterMs
    this.errors = details.errors ?? []
  }
}

/** `ERR_LEASE_UNSAFE`: the store's configuration or state cannot guarantee mutual exclusion. */
export class StoreUnsafeError extends LeaseError {
  static {
    brand(StoreUnsafeError, 'StoreUnsafeError')
  }
  constructor(message: string, options?: ErrorOptions) {
    super('ERR_LEASE_UNSAFE', message, options)
  }
}

interface StaleFence {
  resource: string
  presented: bigint
  current: bigint
  /** The keys that the two tokens belong to, as far as they are known. */
  key?: string
  currentKey?: string | undefined
}

function describeStaleFence({ resource, presented, current, key = resource, currentKey }: StaleFence): string {
  const [name, mine, other] = [resource, key, currentKey].map((text) => JSON.stringify(text))
  if (currentKey !== undefined && currentKey !== key)
    return (
      `fence ${presented} of key ${mine} cannot be compared with fence ${current} of key ${other}, which ${name} ` +
      'has accepted; nothing was written. Guard each resource with one key: every semaphore permit and every key ' +
      'of runAll has its own tokens'
    )
  const stale = `fence ${presented} is stale for ${name}: a later holder has used fence ${current}; nothing was written`
  const advice = `${stale}. If new holders get this too, as after copying a database, set fenceFloor above that fence`
  return currentKey === undefined && key !== resource
    ? `${advice}. Every writer must hold the same key, ${mine}`
    : advice
}

/** `ERR_LEASE_STALE_FENCE`: a write was rejected because the resource has seen a higher fencing token. */
export class StaleFenceError extends LeaseError {
  static {
    brand(StaleFenceError, 'StaleFenceError')
  }
  /** The resource that refused the write. */
  readonly resource: string
  /** The fencing token of the refused write. */
  readonly presented: bigint
  /** The highest fencing token that the resource has seen. */
  readonly current: bigint
  /** The key of the `current` token, if it is known to differ from that of the rejected lease. */
  declare readonly otherKey?: string
  constructor(details: StaleFence) {
    super('ERR_LEASE_STALE_FENCE', describeStaleFence(details))
    if (details.currentKey !== undefined && details.currentKey !== details.key) this.otherKey = details.currentKey
    this.resource = details.resource
    this.presented = details.presented
    this.current = details.current
  }

  /** Serializes the fencing tokens as strings. */
  toJSON(): Record<string, unknown> {
    const { name, code, message, resource, presented, current } = this
    return { name, code, message, resource, presented: String(presented), current: String(current) }
  }
}

/**
 * `ERR_LEASE_FENCE_SCOPE`: a write was rejected because its fencing token comes from a different store than the
 * resource's earlier tokens. Tokens from different stores are not comparable.
 */
export class FenceScopeError extends LeaseError {
  static {
    brand(FenceScopeError, 'FenceScopeError')
  }
  /** The resource that refused the write. */
  readonly resource: string
  /** The scope of the refused token. */
  readonly presented: string
  /** The scope of the resource's earlier tokens. */
  readonly current: string
  constructor(details: { resource: string; presented: string; current: string }) {
    const [presented, current] = [details.presented, details.current].map((scope) => JSON.stringify(scope))
    super(
      'ERR_LEASE_FENCE_SCOPE',
      `fence scope mismatch for ${JSON.stringify(details.resource)}: the resource uses scope ${current}, but the ` +
        `fencing token has scope ${presented}; nothing was written. Use the same store and fenceScope for all writers`,
    )
    this.resource = details.resource
    this.presented = details.presented
    this.current = details.current
  }
}

/**
 * The error with which a {@link Store} method rejects. `effect` describes what happened to the request:
 *
 * - `none`: it was definitely not executed.
 * - `unknown`: it may have been executed, or may be executed later.
 * - `released`: the store has sent a release for the owner token, which must never be used again.
 *
 * The methods of `Leases` do not pass such an error on directly. You see it as the `cause` of another error, or in an
 * event.
 */
export class StoreError extends Error {
  static {
    brand(StoreError, 'StoreError')
  }
  /** Whether the failed request may have changed anything on the server. */
  readonly effect: 'none' | 'unknown' | 'released'
  /** `ERR_LEASE_UNSUPPORTED` if the store's driver is missing or too old. */
  declare readonly code?: string
  /** The individual errors, if the request went to several servers. */
  readonly errors: readonly unknown[]
  constructor(
    message: string,
    effect: 'none' | 'unknown' | 'released',
    options: ErrorOptions & { readonly errors?: readonly unknown[] } = {},
  ) {
    super(forLog(message), options)
    this.name = 'StoreError'
    this.effect = effect
    this.errors = options.errors ?? []
  }
}
