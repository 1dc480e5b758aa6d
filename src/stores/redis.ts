import type { Store } from '../store.js'
import type { AllowUndefined } from '../util/allow-undefined.js'
import { countOpen } from '../util/open-layouts.js'
import { keyPrefixOf } from '../util/redis-key-prefix.js'
import { rejectUrl } from '../util/wrong-argument.js'
import { ClusterStore } from './redis/cluster/store.js'
import { ConnectionManager } from './redis/connection-manager.js'
import { detectClient } from './redis/drivers/detect.js'
import type { RedisClientLike } from './redis/drivers/driver.js'
import { KeySpace, SINGLE_TAG } from './redis/keys.js'
import { MismatchCheck } from './redis/mismatch.js'
import { type RedisOptions, type Settings, validateOptions } from './redis/options.js'
import { plainKeyName } from './redis/plain-key/key.js'
import { withKeyPrefixWarning } from './redis/plain-key/key-prefix.js'
import { RedisStore } from './redis/store.js'
import { Subscriber } from './redis/subscriber.js'

export type { RedisClientLike } from './redis/drivers/driver.js'
export { type RedisOptions, redisTraits } from './redis/options.js'
export { type RedisSentinelOptions, redisSentinel } from './redis/sentinel/drivers.js'

/**
 * Creates a store on Redis 6.2 or later, or Valkey. The type of `client` selects a single server, Sentinel or Cluster.
 * The store copies the client's connection settings and opens its own connections; the client need not be connected.
 *
 * A server that has just started grants no leases for `maxTtlMs` plus one second, unless it is known to have kept its
 * data. A server clock jump, a flush or a failover can end a lease early, so use the fencing token to protect writes.
 * See `docs/stores/redis.md`.
 *
 * If a durable server's settings were weakened, as with `CONFIG SET appendfsync everysec` or a start with
 * `appendonly no`, the store may wrongly trust its data after a restart. Restore the settings on the running server,
 * by the steps in `docs/stores/redis.md#restart-grace-period`. If you only edit its configuration, the server can load
 * an outdated file and lose all newer keys. Then stop all of holdfast's clients, and restart the server. Once it is up,
 * wait for the length of a grace period before you start the clients.
 *
 * **Permissions.** If you add the store's ACL rules to a user that has `~*` or `&*`, leave out `~holdfast:*` or
 * `&holdfast:*` respectively, which those patterns already cover. Give even read-only access only to people you trust,
 * because each stored lease contains the secret with which its holder renews and releases it.
 *
 * **Redis Cluster.** From a Cluster client, the store copies the list of nodes, the connection settings and the address
 * mapping (`redisOptions` and `natMap` in ioredis, `defaults` and `nodeAddressMap` in node-redis). It does not look up
 * DNS SRV records, so give the client the nodes' own host names and ports.
 *
 * If a Cluster's master fails and has no replica, all keys are unavailable. With `cluster-require-full-coverage no`,
 * only that master's keys are.
 *
 * @throws TypeError if `client` is not a supported client, or an option is unknown or has the wrong type.
 * @throws RangeError if an option is out of range.
 * @example
 * ```ts
 * import { createLeases } from 'holdfast'
 * import { redisStore } from 'holdfast/redis'
 * import { Redis } from 'ioredis'
 *
 * const leases = createLeases(redisStore(new Redis({ lazyConnect: true })))
 * await leases.run('report', (lease) => console.log(lease.fence))
 * await leases.close()
 * ```
 */
export function redisStore(client: RedisClientLike, options: AllowUndefined<RedisOptions> = {}): Store {
  rejectUrl('redisStore', client)
  const settings = { ...validateOptions(options), ignoredKeyPrefix: options.prefix ? '' : keyPrefixOf(client) }
  const plainKey = settings.plainKey && withKeyPrefixWarning(settings.plainKey, client, settings)
  const store = createStore(client, { ...settings, plainKey })
  if (plainKey) store.plainKeyOf = (key) => plainKeyName(settings, key)
  const uncount = countOpen(settings.hashTag ? 'tagged' : 'untagged')
  const close = store.close.bind(store)
  store.close = () => {
    uncount()
    return close()
  }
  return store
}

function createStore(client: RedisClientLike, settings: Settings): Store {
  const source = detectClient(client, settings)
  if ('seeds' in source) return new ClusterStore(source, settings)
  const keys = new KeySpace(settings.prefix, settings.hashTag ? SINGLE_TAG : undefined)
  const mismatch = new MismatchCheck(source.location, settings)
  const connections = new ConnectionManager(source, settings, keys.counter, mismatch)
  return new RedisStore(source, settings, keys, connections, new Subscriber(source, settings), mismatch)
}
