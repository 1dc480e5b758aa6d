import type { Leases } from '../../leases.js'
import type { AllowUndefined } from '../../util/allow-undefined.js'
import * as check from '../../util/validate.js'
import { isRegistry, loadPromClient, type PrometheusRegistry } from './prom-client.js'
import { RegistryMetrics } from './registry-metrics.js'

/** The options of `prometheus()`. */
export interface PrometheusOptions {
  /**
   * Adds a `key` label to every metric, with the value that this function returns. Map keys to a few groups, as in
   * `(key) => key.split(':')[0]`: each distinct value creates about 70 time series that last until the process exits.
   * By default there is no `key` label. If several `Leases` report to one registry, set it for all of them or for none.
   *
   * If a lease is lost before its label has been scraped for the first time, the alert `LeaseLost` misses that loss.
   */
  readonly keyLabel?: (key: string) => string
}

const metricsByRegistry = new WeakMap<PrometheusRegistry, RegistryMetrics>()

/**
 * Reports lease metrics to a registry of `@prometheus-io/client` or `prom-client`, by default the global one. If
 * several `Leases` share a registry, their values are summed. Registering the same instance twice has no effect.
 * @returns A function that stops reporting. Recorded values are kept.
 * @throws {LeaseError} `ERR_LEASE_UNSUPPORTED` if neither is installed, if `prom-client` is older than version 13, if
 * both are installed and you pass no registry, or if the metric names are already in use.
 * @example
 * ```ts
 * import { prometheus } from 'holdfast/metrics'
 * import { register } from 'prom-client'
 *
 * prometheus(leases, register)
 * console.log(await register.metrics())
 * ```
 */
export function prometheus(
  leases: Leases,
  register?: PrometheusRegistry,
  options: AllowUndefined<PrometheusOptions> = {},
): () => void {
  const { keyLabel } = options
  validateArguments(leases, register, keyLabel)
  const client = loadPromClient(register)
  const registry = register ?? client.register
  let metrics = metricsByRegistry.get(registry)
  if (!metrics?.isRegisteredIn(registry)) {
    metrics = new RegistryMetrics(client, registry, keyLabel !== undefined)
    metricsByRegistry.set(registry, metrics)
  }
  if (metrics.hasKeyLabel !== (keyLabel !== undefined)) {
    throw new TypeError(
      'keyLabel must be set for all Leases that share a registry or for none, because a metric has fixed label names',
    )
  }
  return metrics.attach(leases, keyLabel)
}

function validateArguments(leases: unknown, register: unknown, keyLabel: unknown): void {
  check.leases(leases)
  if (register !== undefined && !isRegistry(register)) {
    throw new TypeError(`register must be a prom-client Registry, but got ${typeof register}`)
  }
  if (keyLabel !== undefined && typeof keyLabel !== 'function') {
    throw new TypeError(`keyLabel must be a function that maps a key to a string, but got ${typeof keyLabel}`)
  }
}
