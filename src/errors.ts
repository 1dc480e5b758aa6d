import type { LossReason } from './store.js'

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
      return typeof value === 'object' && value !== null && symbol in value && !Object.hasOwn(value, symbol)
    },
  })
}

/** Base of every error of this package. `code` is stable; messages are for people and may change. */
export class LeaseError extends Error {
  static {
    brand(LeaseError, 'LeaseError')
  }
  readonly code: string
  constructor(code: string, message: string, options?: ErrorOptions) {
    super(message, options)
    this.name = new.target.name
    this.code = code
  }
}

/** The key is held by another, and the wait (if any) has ended. */
export class AcquireTimeoutError extends LeaseError {
  static {
    brand(AcquireTimeoutError, 'AcquireTimeoutError')
  }
  readonly key: string
  /** The label of the holder, where known. */
  readonly holder: string | undefined
  readonly waitedMs: number
  readonly attempts: number
  constructor(message: string, facts: { key: string; holder: string | undefined; waitedMs: number; attempts: number }) {
    super('ERR_LEASE_HELD', message)
    this.key = facts.key
    this.holder = facts.holder
    this.waitedMs = facts.waitedMs
    this.attempts = facts.attempts
  }
}

/** The lease is no longer ours; work after this moment is not protected. */
export class LeaseLostError extends LeaseError {
  static {
    brand(LeaseLostError, 'LeaseLostError')
  }
  readonly key: string
  readonly fence: bigint
  readonly reason: LossReason
  /** How long it was held, in ms. */
  readonly heldForMs: number
  /** How long after the deadline the loss was noticed, in ms; more than 0 means the process was blocked or paused. */
  readonly lateByMs: number
  /** From `run`: what the work returned although its lease was lost. */
  readonly result: unknown
  constructor(
    message: string,
    facts: { key: string; fence: bigint; reason: LossReason; heldForMs: number; lateByMs: number; result?: unknown },
    options?: ErrorOptions,
  ) {
    super('ERR_LEASE_LOST', message, options)
    this.key = facts.key
    this.fence = facts.fence
    this.reason = facts.reason
    this.heldForMs = facts.heldForMs
    this.lateByMs = facts.lateByMs
    this.result = facts.result
  }

  /** Fences as text: JSON has no integers beyond 2^53. */
  toJSON(): Record<string, unknown> {
    const { name, code, message, key, fence, reason, heldForMs, lateByMs } = this
    return { name, code, message, key, fence: String(fence), reason, heldForMs, lateByMs }
  }
}

/** The store gave no verdict. `ERR_LEASE_NOT_READY`: it answers, but must not grant yet. */
export class StoreUnavailableError extends LeaseError {
  static {
    brand(StoreUnavailableError, 'StoreUnavailableError')
  }
  /** Why the store is not ready, and for how long; only with `ERR_LEASE_NOT_READY`. */
  readonly why: string | undefined
  readonly retryAfterMs: number | undefined
  /** One error per part of the request, where there are several (members of a quorum, leases that were closed). */
  readonly errors: readonly unknown[]
  constructor(
    message: string,
    facts: { notReady?: { why: string; retryAfterMs: number }; errors?: readonly unknown[] } = {},
    options?: ErrorOptions,
  ) {
    super(facts.notReady ? 'ERR_LEASE_NOT_READY' : 'ERR_LEASE_UNAVAILABLE', message, options)
    this.why = facts.notReady?.why
    this.retryAfterMs = facts.notReady?.retryAfterMs
    this.errors = facts.errors ?? []
  }
}

/** A setting makes the promise impossible: which, seen how, what to do. */
export class StoreUnsafeError extends LeaseError {
  static {
    brand(StoreUnsafeError, 'StoreUnsafeError')
  }
  constructor(message: string, options?: ErrorOptions) {
    super('ERR_LEASE_UNSAFE', message, options)
  }
}

/** A write carried a fence below the one that the resource has seen. Nothing was written. */
export class StaleFenceError extends LeaseError {
  static {
    brand(StaleFenceError, 'StaleFenceError')
  }
  readonly resource: string
  readonly presented: bigint
  readonly current: bigint
  constructor(facts: { resource: string; presented: bigint; current: bigint }) {
    super(
      'ERR_LEASE_STALE_FENCE',
      `fence ${facts.presented} is stale for ${JSON.stringify(facts.resource)}: a holder with fence ${facts.current} came after; nothing was written`,
    )
    this.resource = facts.resource
    this.presented = facts.presented
    this.current = facts.current
  }

  toJSON(): Record<string, unknown> {
    const { name, code, message, resource, presented, current } = this
    return { name, code, message, resource, presented: String(presented), current: String(current) }
  }
}

/** The fence comes from another store than those that the resource has seen: they do not compare. Nothing was written. */
export class FenceScopeError extends LeaseError {
  static {
    brand(FenceScopeError, 'FenceScopeError')
  }
  readonly resource: string
  readonly presented: string
  readonly current: string
  constructor(facts: { resource: string; presented: string; current: string }) {
    const [presented, current] = [facts.presented, facts.current].map((scope) => JSON.stringify(scope))
    super(
      'ERR_LEASE_FENCE_SCOPE',
      `${JSON.stringify(facts.resource)} is guarded by fences of the scope ${current}, and this one has the scope ${presented}: they do not compare; nothing was written`,
    )
    this.resource = facts.resource
    this.presented = facts.presented
    this.current = facts.current
  }
}

/**
 * How a {@link Store} says "no verdict". `none`: certainly not executed · `unknown`: may have been, or may still be ·
 * `released`: the store sent a release for this owner while answering, so the owner must never be used again.
 */
export class StoreError extends Error {
  static {
    brand(StoreError, 'StoreError')
  }
  readonly effect: 'none' | 'unknown' | 'released'
  /** One for each part of the store that was asked, where it has several. */
  readonly errors: readonly unknown[]
  constructor(
    message: string,
    effect: 'none' | 'unknown' | 'released',
    options: ErrorOptions & { readonly errors?: readonly unknown[] } = {},
  ) {
    super(message, options)
    this.name = 'StoreError'
    this.effect = effect
    this.errors = options.errors ?? []
  }
}
