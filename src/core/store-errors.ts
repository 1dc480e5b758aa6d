/** Classifies failed store calls. A store may throw, hang or return an invalid response. */

import { inspect } from 'node:util'
import { StoreError, StoreUnsafeError } from '../errors.js'
import { formatMs } from '../util/message-style.js'
import { markSilence, StoreTimeoutError } from '../util/timeout-error.js'

/** A store call timed out. The store may have executed the request, or may still execute it. */
export class CallTimeoutError extends StoreTimeoutError {
  readonly #ms: number

  constructor(ms: number, explanation?: string) {
    super(`timed out: no response within ${formatMs(ms)}${explanation ? `; ${explanation}` : ''}`, 'unknown')
    markSilence(this, explanation ? 'explained' : 'unexplained')
    this.#ms = ms
  }

  get ms(): number {
    return this.#ms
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
