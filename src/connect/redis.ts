import { RESTART_GRACE_MAX_TTL, type StoreAdapter, serverId } from './adapter.js'
import { type AnyRedis, formatRedisUrl, parseClusterUrl, parseRedisUrl, parseSentinelUrl } from './redis-url.js'
import { formatHosts } from './url-parts.js'

function describe(store: AnyRedis): string {
  const hosts = formatHosts(store.endpoints)
  if (store.kind === 'redis-cluster') return `redis cluster at ${hosts}`
  const database = store.database !== 0 ? `, database ${store.database}` : ''
  if (store.kind === 'redis') return `redis at ${hosts}${database}`
  return `redis sentinel at ${hosts}, master ${JSON.stringify(store.master)}${database}`
}

export const redisAdapter: StoreAdapter<AnyRedis> = {
  schemes: {
    redis: (url) => parseRedisUrl(url, false),
    rediss: (url) => parseRedisUrl(url, true),
    'redis+sentinel': (url) => parseSentinelUrl(url, false),
    'rediss+sentinel': (url) => parseSentinelUrl(url, true),
    'redis+cluster': (url) => parseClusterUrl(url, false),
    'rediss+cluster': (url) => parseClusterUrl(url, true),
  },
  restartGrace: true,
  maxTtl: RESTART_GRACE_MAX_TTL,
  format: formatRedisUrl,
  describe,
  async open(description, { trustRestart }) {
    const { createRedisClient } = await import('./redis-client.js')
    const { redisStore } = await import('../stores/redis.js')
    const { maxTtlMs, prefix, allowEviction, waitReplicas, connectTimeoutMs } = description.parameters
    const options = {
      ...(maxTtlMs !== undefined && { maxTtlMs }),
      ...(prefix !== undefined && { prefix }),
      ...(allowEviction !== undefined && { allowEviction }),
      ...(waitReplicas !== undefined && { waitReplicas }),
      ...(connectTimeoutMs !== undefined && { connectTimeoutMs }),
      trustRestart,
    }
    const client = createRedisClient(description)
    return redisStore(client, options)
  },
  quorumMember: (store) => ({
    serverId: serverId(store.kind, store.endpoints, 'master' in store ? store.master : ''),
    name: describe({ ...store, database: 0 }),
  }),
}
