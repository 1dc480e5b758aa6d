import type { HoldTrace, LeaseTracer, WaitTrace } from '../../core/tracing.js'
import { LeaseError } from '../../errors.js'
import type { Key } from '../../store.js'
import { displayText } from '../../util/display-text.js'
import { errorMessage } from '../../util/error-message.js'
import { type Api, type Attributes, SCOPE, type Span, type Tracer } from './api.js'

/** Creates a span for each wait and each lease. The global tracer is looked up each time, as an SDK may start late. */
export function createTracer(api: Api, tracer: Tracer | undefined): LeaseTracer {
  const start = (name: string, key: Key, store: string, more?: Attributes): Span =>
    (tracer ?? api.trace.getTracer(SCOPE)).startSpan(name, {
      attributes: { 'holdfast.namespace': key.namespace, 'holdfast.key': key.name, 'holdfast.store': store, ...more },
    })
  return {
    startWait: guarded((key, store, slot) =>
      traceWait(api, start('holdfast.wait', key, store, slot === undefined ? {} : { 'holdfast.slot': slot })),
    ),
    startHold: guarded((key, store, { fence, ttlMs }) =>
      traceHold(api, start('holdfast.hold', key, store, { 'holdfast.fence': String(fence), 'holdfast.ttl_ms': ttlMs })),
    ),
  }
}

const traceWait = (api: Api, span: Span): WaitTrace => ({
  end: guarded((attempts, refusal) => {
    let outcome = refusal ? 'held' : 'acquired'
    if (refusal && !refusal.isBusy) {
      const error = refusal.toError()
      // The signal of another lease cancels a wait with that lease's error.
      const hasFailed = error instanceof LeaseError && !['ERR_LEASE_CLOSED', 'ERR_LEASE_LOST'].includes(error.code)
      if (hasFailed) setError(api, span, error)
      outcome = hasFailed ? 'failed' : 'cancelled'
    }
    span.setAttributes({ 'holdfast.outcome': outcome, 'holdfast.attempts': attempts })
    span.end()
  }),
})

const traceHold = (api: Api, span: Span): HoldTrace => ({
  run: (work, argument) => api.context.with(api.trace.setSpan(api.context.active(), span), () => work(argument)),
  slot: guarded((slot) => span.setAttributes({ 'holdfast.slot': slot })),
  job: guarded((outcome, errorType = '') => {
    span.setAttributes({ 'holdfast.job.outcome': outcome })
    if (outcome === 'failed') setError(api, span, { code: errorType, message: 'the job failed' })
  }),
  atRisk: guarded((error) => span.addEvent('holdfast.at_risk', { 'exception.message': errorMessage(error) })),
  lost: guarded((error) => {
    const { reason, blockedMs } = error
    span.addEvent('holdfast.lost', {
      'holdfast.reason': reason,
      ...(blockedMs && { 'holdfast.blocked_ms': blockedMs }),
    })
    setError(api, span, error)
  }),
  end: guarded((outcome) => {
    span.setAttributes({ 'holdfast.outcome': outcome })
    span.end()
  }),
})

function setError(api: Api, span: Span, { code, message }: { code: string; message: string }): void {
  span.setAttributes({ 'error.type': code })
  span.setStatus({ code: api.SpanStatusCode.ERROR, message })
}

/** The SDK passes on the errors of samplers and span processors, which must not affect a lease. */
function guarded<A extends unknown[], R>(hook: (...args: A) => R): (...args: A) => R | undefined {
  return (...args) => {
    try {
      return hook(...args)
    } catch (error) {
      process.emitWarning(`the OpenTelemetry tracer threw: ${displayText(errorMessage(error))}`)
      return undefined
    }
  }
}
