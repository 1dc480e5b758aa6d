import type { Store } from '../store.js'
import type { AllowUndefined } from '../util/allow-undefined.js'
import { rejectUrl } from '../util/wrong-argument.js'
import { Client } from './etcd/client/client.js'
import { KeySpace } from './etcd/keys.js'
import { type EtcdOptions, resolveOptions } from './etcd/options.js'
import { EtcdStore } from './etcd/store.js'

export { type EtcdOptions, etcdTraits } from './etcd/options.js'

/**
 * Creates a store that keeps leases in etcd 3.4 or later. It connects on first use and needs no client library. See
 * `docs/stores/etcd.md`.
 *
 * etcd rounds TTLs up to whole seconds, with a minimum of 1.5 election timeouts, which is 2 s by default. With a
 * shorter TTL, a dead holder still blocks its key for that minimum.
 *
 * etcd expires at most 1,000 leases a second, so allow extra time for a takeover if one process holds thousands. If a
 * process dies with 10,000 leases, the last of its keys is free about 10 s later than the TTL alone would suggest.
 * Other processes' leases that expire in those 10 s are freed late too.
 *
 * After an election or a restart, etcd starts every TTL afresh. If a holder had just died, expect its key to stay
 * blocked for one more TTL.
 *
 * The time that etcd's disk needs for a sync limits how many locks a second the cluster can recover from after a stall.
 * Keep the rate of all clients together below about 250 divided by that time in milliseconds.
 *
 * Restoring a snapshot lowers the fencing tokens, because they are based on etcd's revision number. To prevent that,
 * restore with `--bump-revision N --mark-compacted`, where `N` is more than the number of writes to etcd since the
 * snapshot. etcd has these flags since 3.4.27 and 3.5.10. Alternatively, give every client a `fenceFloor` above the
 * highest token issued before the restore.
 *
 * @throws TypeError if an option is unknown or has the wrong type.
 * @throws RangeError if an option is out of range.
 * @example
 * ```ts
 * import { createLeases } from 'holdfast'
 * import { etcdStore } from 'holdfast/etcd'
 *
 * const store = etcdStore({ endpoints: ['http://localhost:2379'] })
 * const leases = createLeases(store, { ttlMs: 10_000 })
 * await leases.run('report', async (lease) => console.log(lease.fence))
 * await leases.close()
 * ```
 */
export function etcdStore(options: AllowUndefined<EtcdOptions>): Store {
  rejectUrl('etcdStore', options)
  const { servers, prefix, environment } = resolveOptions(options)
  return new EtcdStore(new Client(servers, environment), new KeySpace(prefix), environment)
}
