/** OpenTelemetry metrics and spans for leases. See `docs/reference/monitoring.md`. */

import { SET_TRACER } from '../../core/tracing.js'
import type { Leases } from '../../leases.js'
import { suppressStoreTraces } from '../../runtime/untraced.js'
import type { AllowUndefined } from '../../util/allow-undefined.js'
import * as check from '../../util/validate.js'
import { loadApi, type Meter, type Tracer } from './api.js'
import { reportMetrics } from './instruments.js'
import { createTracer } from './spans.js'

/** The options of `openTelemetry()`. */
export interface OpenTelemetryOptions {
  /** Default: a meter of the global provider, even if that is registered later. */
  readonly meter?: Meter
  /** Default: a tracer of the global provider, even if that is registered later. */
  readonly tracer?: Tracer
  /**
   * Adds a `key` attribute to every metric. Map keys to a few groups, since each value adds series. Default: none.
   *
   * The SDK limits an instrument to 2,000 series by default, so the seven series of `holdfast_lease_lost_total` start
   * at 0 only for the first 100 values. For later values, the alert `LeaseLost` misses the first loss with each reason.
   * It also misses a loss that happens before the value is first scraped or exported.
   */
  readonly keyLabel?: (key: string) => string
}

const stops = new WeakMap<Leases, () => void>()

/**
 * Reports lease metrics, and spans for waiting and holding, to OpenTelemetry. Spans that the work of `run()` starts are
 * children of the hold span, and the stores' own requests are no longer traced. A second call for the same instance
 * replaces the first.
 *
 * Both spans have `holdfast.key`, `holdfast.namespace`, `holdfast.store` and `holdfast.outcome`. The outcome of
 * `holdfast.wait` is `acquired`, `held`, `cancelled`, or `failed` with an error status, and that span also has
 * `holdfast.attempts`. The outcome of `holdfast.hold` is `released`, `lost` or `unknown`, and that span also has
 * `holdfast.fence` and `holdfast.ttl_ms`. The hold span is active in the callback of `run`, `tryRun`, `once`, `elect`
 * and `runAll` (for its last key), but not after `acquire`.
 *
 * A failed renewal adds the event `holdfast.at_risk`. A loss sets an error status and adds `holdfast.lost`, with
 * `holdfast.reason` and, after a long pause, `holdfast.blocked_ms`.
 *
 * A job's spans also have `holdfast.slot`. Its hold span has `holdfast.job.outcome`: `succeeded`, `failed`, `lost`, or
 * `skipped` if the slot was done or the job is paused. A failure sets an error status, with the error's name and code
 * in `error.type`.
 *
 * If you give the store a `{ query }` wrapper around your pool, your own queries on that pool can go untraced when they
 * have no parent span. To avoid that, pass the pool itself to the store.
 * @returns A function that stops reporting. Spans that have started still end.
 * @throws {LeaseError} `ERR_LEASE_UNSUPPORTED` if `@opentelemetry/api` is not installed, or is older than 1.3.
 * @example
 * ```ts
 * import { openTelemetry } from 'holdfast/opentelemetry'
 *
 * openTelemetry(leases)
 * await leases.run('report', () => console.log('traced'))
 * ```
 */
export function openTelemetry(leases: Leases, options: AllowUndefined<OpenTelemetryOptions> = {}): () => void {
  validateArguments(leases, options)
  const api = loadApi()
  const stopMetrics = reportMetrics(api, leases, options.meter, options.keyLabel)
  stops.get(leases)?.()
  leases[SET_TRACER](createTracer(api, options.tracer))
  const stopSuppressing = suppressStoreTraces({
    // An instrumentation carries the context through a pool's queue only if the context has a span.
    active: () => api.trace.setSpanContext(api.context.active(), api.INVALID_SPAN_CONTEXT),
    with: (context, work) => api.context.with(context, work),
  })
  const stop = () => {
    if (stops.get(leases) !== stop) return
    stops.delete(leases)
    stopMetrics()
    stopSuppressing()
    leases[SET_TRACER](undefined)
  }
  stops.set(leases, stop)
  return stop
}

function validateArguments(leases: Leases, options: AllowUndefined<OpenTelemetryOptions>): void {
  check.leases(leases)
  check.knownOptions('openTelemetry', options, ['meter', 'tracer', 'keyLabel'])
  const { meter, tracer, keyLabel } = options
  if (meter !== undefined && typeof meter?.createHistogram !== 'function')
    throw new TypeError("meter must be an OpenTelemetry Meter, such as provider.getMeter('holdfast')")
  if (tracer !== undefined && typeof tracer?.startSpan !== 'function')
    throw new TypeError("tracer must be an OpenTelemetry Tracer, such as provider.getTracer('holdfast')")
  if (keyLabel !== undefined) check.callable('keyLabel', keyLabel)
}
