/** A failure between a client and a store, as injected by `faultyStore` and the simulator. */
export type Fault =
  | { readonly kind: 'pass' }
  /** The request arrives `ms` late. */
  | { readonly kind: 'delay-request'; readonly ms: number }
  /** The request is executed immediately, and the reply arrives `ms` late. */
  | { readonly kind: 'delay-reply'; readonly ms: number }
  /** The request is dropped without an error. */
  | { readonly kind: 'lose-request' }
  /** The request is executed, and the reply is dropped. */
  | { readonly kind: 'lose-reply' }
  /** The request is buffered until `heal()` is called. */
  | { readonly kind: 'hang' }
  /** The call rejects with a `StoreError` that has this `effect`. `executed` says whether the request ran first. */
  | { readonly kind: 'fail'; readonly effect: 'none' | 'unknown'; readonly executed: boolean }
  /** The request completes normally, and is executed again `ms` later. */
  | { readonly kind: 'duplicate'; readonly ms: number }

/** Lets the call through unchanged. */
export const pass: Fault = { kind: 'pass' }
/** Drops the request. The call never settles. */
export const loseRequest: Fault = { kind: 'lose-request' }
/** Executes the request and drops the reply. The call never settles. */
export const loseReply: Fault = { kind: 'lose-reply' }
/** Buffers the request until `heal()` is called. */
export const hang: Fault = { kind: 'hang' }
/**
 * Returns a fault that delivers the request `ms` milliseconds late.
 * @example
 * ```ts
 * import { delayRequest, type FaultPlan, pass } from 'holdfast/faults'
 *
 * const plan: FaultPlan = (operation) =>
 *   operation === 'renew' ? delayRequest(500) : pass
 * ```
 */
export const delayRequest = (ms: number): Fault => ({ kind: 'delay-request', ms })
/**
 * Returns a fault that executes the request immediately and delivers the reply `ms` milliseconds late.
 * @example
 * ```ts
 * import { delayReply, type FaultPlan, pass } from 'holdfast/faults'
 *
 * const plan: FaultPlan = (operation) =>
 *   operation === 'acquire' ? delayReply(500) : pass
 * ```
 */
export const delayReply = (ms: number): Fault => ({ kind: 'delay-reply', ms })
/**
 * Returns a fault that executes the request now and again after `ms` milliseconds.
 * @example
 * ```ts
 * import { duplicate, type FaultPlan, pass } from 'holdfast/faults'
 *
 * const plan: FaultPlan = (operation) =>
 *   operation === 'release' ? duplicate(100) : pass
 * ```
 */
export const duplicate = (ms: number): Fault => ({ kind: 'duplicate', ms })
/** Rejects the call with effect `none`, without executing it. */
export const refuse: Fault = { kind: 'fail', effect: 'none', executed: false }
/**
 * Returns a fault that simulates a lost connection: the call rejects with effect `unknown`.
 * @param executed Whether the store executes the request first.
 * @example
 * ```ts
 * import { breakOff, type FaultPlan, pass } from 'holdfast/faults'
 *
 * const plan: FaultPlan = (operation, nth) =>
 *   operation === 'acquire' && nth === 1 ? breakOff(true) : pass
 * ```
 */
export const breakOff = (executed: boolean): Fault => ({ kind: 'fail', effect: 'unknown', executed })
