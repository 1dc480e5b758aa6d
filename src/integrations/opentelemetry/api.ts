/** Structural types for `@opentelemetry/api`. It is an optional peer, so the declarations must not import it. */

import { LeaseError } from '../../errors.js'
import { loadOptionalModule } from '../../runtime/optional-module.js'
import type { ContextApi } from '../../runtime/untraced.js'
import requireApi from './require-api.cjs'

/** The name of the instrumentation scope. */
export const SCOPE = 'holdfast'

export type Attributes = Record<string, string | number>

export interface Span {
  setAttributes(attributes: Attributes): unknown
  addEvent(name: string, attributes: Attributes): unknown
  setStatus(status: { code: number; message?: string }): unknown
  end(): void
}

export interface Tracer {
  startSpan(name: string, options: { attributes: Attributes }): Span
}

interface InstrumentOptions {
  description?: string
  unit?: string
  advice?: { explicitBucketBoundaries?: number[] }
}

export interface GaugeResult {
  observe(value: number, attributes: Attributes): void
}

export interface Meter {
  createCounter(name: string, options: InstrumentOptions): { add(value: number, attributes: Attributes): void }
  createHistogram(name: string, options: InstrumentOptions): { record(value: number, attributes: Attributes): void }
  createObservableGauge(
    name: string,
    options: InstrumentOptions,
  ): { addCallback(callback: (result: GaugeResult) => void): void }
}

export interface Api {
  readonly SpanStatusCode: { readonly ERROR: number }
  readonly context: ContextApi
  readonly INVALID_SPAN_CONTEXT: unknown
  readonly trace: {
    getTracer(name: string): Tracer
    setSpan(context: unknown, span: Span): unknown
    setSpanContext(context: unknown, spanContext: unknown): unknown
  }
  readonly metrics: { getMeterProvider(): { getMeter(name: string): Meter } }
}

export function loadApi(): Api {
  // An ESM bundle that leaves the package external may have no `require`.
  const api = (requireApi as () => unknown)() ?? loadOptionalModule('@opentelemetry/api')
  // Version 1.3 added metrics.
  if ((api as Api | undefined)?.metrics) return api as Api
  throw new LeaseError(
    'ERR_LEASE_UNSUPPORTED',
    api === undefined
      ? 'openTelemetry() needs @opentelemetry/api: npm install @opentelemetry/api'
      : 'openTelemetry() needs @opentelemetry/api 1.3 or later: npm install @opentelemetry/api@1',
  )
}
