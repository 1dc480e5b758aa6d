import { type Environment, systemEnvironment } from '../runtime/environment.js'
import type { Store } from '../store.js'
import * as check from '../util/validate.js'
import type { CasBackend } from './cas/backend.js'
import { createCasStore } from './cas/store.js'

export type { CasBackend, CasEntry, CasFilter, CasListing, CasRead, CasReport, CasWrite } from './cas/backend.js'
export { keyHash } from './cas/entry.js'

/**
 * The options that all compare-and-swap stores share.
 *
 * If a round trip to the server takes more than 200 ms, raise the TTL (`ttlMs`) from its default of 10 s to about 50
 * round trips. For example, a round trip of 300 ms needs a TTL of 15 s.
 *
 * These stores do not serve waiters in order. If you limit a call's wait with `waitMs`, allow time for every competing
 * process to go first. Count the time for which each holds the key, but at least a second for each.
 *
 * A busy process cannot shut the others out. If it takes and releases a key in a loop for about a second, it lets a
 * waiting process have the key after its next release.
 */
export interface CasOptions {
  /**
   * The largest difference between the clocks of the servers that may answer, plus any forward jump of those clocks.
   * Exclusion depends on it, and an abandoned lease ends this much later. Default 1,000.
   *
   * The whole margin is this value, plus up to 250 ms, plus the resolution of the server's clock (1 s on Kubernetes and
   * DynamoDB, 1 ms on MongoDB). The store adds it to a lock delay and a minimum hold too.
   *
   * To check a server's clock, run `holdfast doctor` with that server's URL. It warns if the clock is far from that of
   * the machine on which you run the command. Kubernetes and DynamoDB report their time in the HTTP header `Date`, so
   * also synchronize the clock of any proxy that replaces that header.
   */
  readonly maxClockSkewMs?: number | undefined
  /** Provides timers, write IDs and the clocks that reveal skew. Default: the system environment. */
  readonly environment?: Environment | undefined
}

const MAX_MARGIN_MS = 3_600_000

/**
 * Creates a store on any server that can report its time, read an entry and replace it conditionally.
 * @example
 * ```ts
 * import { createLeases } from 'holdfast'
 * import { casStore, keyHash } from 'holdfast/cas'
 *
 * const entries = new Map<string, { version: string; value: string }>()
 * const store = casStore<string>({
 *   name: 'map',
 *   location: 'this process',
 *   clockResolutionMs: 1,
 *   read: async (key) => ({
 *     nowMs: Date.now(),
 *     entry: entries.get(keyHash(key)),
 *   }),
 *   async write(key, version, { id, value }) {
 *     if (entries.get(keyHash(key))?.version !== version) return false
 *     entries.set(keyHash(key), { version: id, value })
 *     return true
 *   },
 * })
 * await using leases = createLeases(store)
 * await leases.run('report', () => console.log('running'))
 * ```
 */
export function casStore<V>(backend: CasBackend<V>, options: CasOptions = {}): Store {
  check.knownOptions('casStore', options, ['maxClockSkewMs', 'environment'])
  const { maxClockSkewMs = 1_000, environment = systemEnvironment() } = options
  check.duration('maxClockSkewMs', maxClockSkewMs, MAX_MARGIN_MS)
  check.environment('environment', environment)
  for (const method of ['read', 'write'] as const) check.callable(`backend.${method}`, backend?.[method])
  for (const name of ['name', 'location'] as const) check.text(`backend.${name}`, backend[name], 65_536)
  check.duration('backend.clockResolutionMs', backend.clockResolutionMs, MAX_MARGIN_MS)
  return createCasStore(backend, environment, maxClockSkewMs)
}
