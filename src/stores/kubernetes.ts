import { systemEnvironment } from '../runtime/environment.js'
import type { Store } from '../store.js'
import * as check from '../util/validate.js'
import { rejectUrl } from '../util/wrong-argument.js'
import { type CasOptions, casStore } from './cas.js'
import { kubernetesBackend } from './kubernetes/backend.js'
import { ApiClient } from './kubernetes/client.js'
import { type ClusterOptions, findCluster } from './kubernetes/cluster.js'

export type { KubeConfigLike } from './kubernetes/cluster.js'

/** The options of `kubernetesStore()`. */
export interface KubernetesOptions extends ClusterOptions, CasOptions {
  /**
   * Also deletes unused Leases that have their key's own name, such as `order-1`, unless another program has written
   * them. Default `false`.
   *
   * It is safe to add this option in a rolling deployment. It has no effect before Kubernetes 1.18.
   *
   * A key such as `order-1`, `42` or a UUID is a valid Kubernetes name (lowercase letters, digits, `-` and `.`), so its
   * Lease has the same name as the key. Any other key, such as `order:1`, gets a Lease whose name contains a hash of
   * the key. The store deletes those Leases even without this option.
   */
  readonly prunePlainNames?: boolean | undefined
}

const OPTIONS = [
  'kubernetesNamespace',
  'kubeConfig',
  'server',
  'caFile',
  'tokenFile',
  'prunePlainNames',
  'maxClockSkewMs',
  'environment',
]

/**
 * Creates a store that keeps each key in a Kubernetes Lease. By default it uses the service account and namespace of
 * the pod that it runs in.
 *
 * A holdfast process can share a lock with a program that uses client-go's leader election, so that only one of them
 * holds it at a time. Use the name of that program's Lease as your key, and leave holdfast's `namespace` option at
 * `default`. The name must not start with `holdfast-`.
 *
 * If the other program dies, holdfast may have to watch its Lease stay unchanged for that program's whole
 * `LeaseDuration` before taking over. Take a shared Lease with `leases.run()`, and make any `waitMs` longer than that
 * duration. Avoid `leases.tryRun()`, which does not wait, and so may never take over from a dead program.
 *
 * If the other program uses a client-go older than 0.27, set that program's `LeaseDuration` to at least holdfast's TTL
 * plus 2 s. Those versions ignore the duration that holdfast writes into the Lease, and apply their own. With a shorter
 * one, the program can take the Lease while holdfast still holds it.
 *
 * @example
 * ```ts
 * import { createLeases } from 'holdfast'
 * import { kubernetesStore } from 'holdfast/kubernetes'
 *
 * await using leases = createLeases(kubernetesStore())
 * await leases.run('report', () => console.log('running'))
 * ```
 */
export function kubernetesStore(options: KubernetesOptions = {}): Store {
  rejectUrl('kubernetesStore', options)
  check.knownOptions('kubernetesStore', options, OPTIONS)
  const { prunePlainNames = false, maxClockSkewMs, environment = systemEnvironment() } = options
  check.boolean('prunePlainNames', prunePlainNames)
  check.environment('environment', environment)
  const client = new ApiClient(findCluster(options, environment.clock), environment.clock)
  return casStore(kubernetesBackend(client, prunePlainNames), { maxClockSkewMs, environment })
}
