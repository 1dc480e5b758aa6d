import { RESTART_GRACE_MAX_TTL, type StoreAdapter, serverId } from './adapter.js'
import { withWarnings } from './extend-store.js'
import {
  type AnyRedis,
  formatRedisUrl,
  mappingFromTemplate,
  PARAMETERS,
  parseClusterUrl,
  parseRedisUrl,
  parseSentinelUrl,
  parseSocketUrl,
} from './redis-url.js'
import { tlsDefaultsIf } from './tls-defaults.js'
import { splitTls } from './tls-files.js'
import { formatHosts } from './url-parts.js'

function describe(store: AnyRedis): string {
  const hosts = store.parameters.socket ?? formatHosts(store.endpoints)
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
    'redis+unix': parseSocketUrl,
    unix: parseSocketUrl,
    valkey: (url) => parseRedisUrl(url, false),
    valkeys: (url) => parseRedisUrl(url, true),
  },
  parameters: PARAMETERS,
  restartGrace: true,
  usesDriver: true,
  maxTtl: RESTART_GRACE_MAX_TTL,
  format: formatRedisUrl,
  describe,
  inheritedSettings: ({ tls }) => tlsDefaultsIf(tls),
  async open(description, { trustRestart }) {
    const { createRedisClient } = await import('./redis-client.js')
    const { redisStore } = await import('../stores/redis.js')
    const [, others] = splitTls(description.parameters)
    const { family, socket, sentinelUser, sentinelPasswordFile, serverName, ...options } = others
    const plainKey = options.plainKey === undefined ? undefined : mappingFromTemplate(options.plainKey)
    return withWarnings((warn) =>
      redisStore(createRedisClient(description, warn), { ...options, plainKey, ...(trustRestart && { trustRestart }) }),
    )
  },
  quorumMember: (store) => ({
    serverId: store.parameters.socket ?? serverId(store.kind, store.endpoints, 'master' in store ? store.master : ''),
    name: describe({ ...store, database: 0 }),
  }),
}
