/** Builds the errors, the event and the trace of an acquisition. Nothing here affects its outcome. */
import { StoreUnsafeError } from '../errors.js'
import type { AcquisitionView } from './acquisition-view.js'
import type { AttemptResult, Failure } from './attempt.js'
import type { LeaseEvent } from './events.js'
import { backlogError, heldError, notReadyError, unavailableError } from './messages.js'
import type { WaitTrace } from './tracing.js'
import { slowStartAdvice } from './wake-up.js'

/** Creates the error for a call that ends with a failed attempt. */
export function failureError(call: AcquisitionView, failure: Failure): Error {
  const { store, key, localKey } = call
  if (failure.kind === 'held')
    return heldError(store, waitDetails(call, failure.holder), localKey.holder?.isHeld ?? false)
  if (failure.kind === 'not-ready') return notReadyError(store, key.name, failure)
  if (failure.error instanceof StoreUnsafeError) return failure.error
  const isWaiting = call.options.waitForStore && call.request.waitMs > 0
  const advice = slowStartAdvice(call.registry.dispatcher, failure.error, !isWaiting)
  return unavailableError(store, `acquire ${JSON.stringify(key.name)}`, failure.error, advice)
}

/** Creates the error for a call whose wait ended before its request could be sent. */
export const unsentError = (call: AcquisitionView, isResponding: boolean): Error =>
  backlogError(call.store, waitDetails(call, undefined), isResponding)

function waitDetails(call: AcquisitionView, holder: string | undefined) {
  return { key: call.key.name, holder, waitedMs: Math.round(call.now() - call.startedAt), attempts: call.attempts }
}

export function attemptEvent(call: AcquisitionView, result: AttemptResult): LeaseEvent {
  const common = {
    namespace: call.key.namespace,
    key: call.key.name,
    store: call.store.name,
    durationMs: call.now() - call.attemptedAt,
    attempt: call.attempts,
  }
  if (result.kind === 'unavailable') return { type: 'attempt', ...common, outcome: 'unavailable', error: result.error }
  if (result.outcome.kind === 'not-ready') {
    const { why, retryAfterMs, waitOut } = result.outcome
    return { type: 'attempt', ...common, why, retryAfterMs, outcome: 'not-ready', ...(waitOut && { waitOut }) }
  }
  const { kind, ...details } = result.outcome
  return { type: 'attempt', ...common, ...details, outcome: kind }
}

export function traceWait(call: AcquisitionView): WaitTrace | undefined {
  const { untraced, slot } = call.request
  return untraced ? undefined : call.registry.tracer?.startWait(call.key, call.store.name, slot)
}
