/** Structural types for `prom-client`. It is an optional peer dependency, so the declarations must not import it. */
import { LeaseError } from '../../errors.js'
import { loadOptionalModule } from '../../runtime/optional-module.js'
import requirePromClient from './require-prom-client.cjs'
import type { Metric } from './table.js'

/** A `prom-client` registry. */
export interface PrometheusRegistry {
  getSingleMetric(name: string): unknown
  registerMetric(metric: never): void
}

export type Labels = Readonly<Record<string, string>>

export interface Counter {
  inc(labels: Labels, value: number): void
}
export interface Gauge extends Counter {
  reset(): void
}
export interface Histogram {
  observe(labels: Labels, value: number): void
}

interface Settings extends Pick<Metric, 'name' | 'help' | 'buckets'> {
  readonly labelNames: readonly string[]
  readonly registers: readonly PrometheusRegistry[]
  readonly collect?: () => void
}

export interface PromClient {
  readonly register: PrometheusRegistry
  readonly Registry: new () => { getMetricsAsJSON(): unknown }
  readonly Counter: new (settings: Settings) => Counter
  readonly Gauge: new (settings: Settings) => Gauge
  readonly Histogram: new (settings: Settings) => Histogram
}

/** Loads prom-client synchronously. The application gets the same copy from `import` and from `require`. */
export function loadPromClient(): PromClient {
  const message = 'prometheus() needs prom-client: npm install prom-client'
  let client: unknown
  try {
    // An ESM bundle that leaves prom-client external may have no `require`.
    client = (requirePromClient as () => unknown)() ?? loadOptionalModule('prom-client')
  } catch (cause) {
    throw new LeaseError('ERR_LEASE_UNSUPPORTED', message, { cause })
  }
  if (client === undefined) throw new LeaseError('ERR_LEASE_UNSUPPORTED', message)
  return client as PromClient
}

/** Version 13 made collection asynchronous, and added the `collect` callback that sets the gauges. */
export const ignoresCollect = ({ Registry }: PromClient): boolean => Array.isArray(new Registry().getMetricsAsJSON())

export const isRegistry = (value: unknown): value is PrometheusRegistry =>
  typeof value === 'object' &&
  value !== null &&
  typeof (value as PrometheusRegistry).getSingleMetric === 'function' &&
  typeof (value as PrometheusRegistry).registerMetric === 'function'
