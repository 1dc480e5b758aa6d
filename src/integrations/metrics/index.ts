/** Prometheus metrics for leases. See `docs/reference/monitoring.md`. */
export type { PrometheusRegistry } from './prom-client.js'
export { type PrometheusOptions, prometheus } from './prometheus.js'
