import { ADVISE_URL } from '../../../util/wrong-argument.js'
import {
  type ClusterSource,
  ioredisCluster,
  isIoredisCluster,
  isNodeRedisCluster,
  nodeRedisCluster,
} from '../cluster/drivers.js'
import type { Settings } from '../options.js'
import { sentinelClient } from '../sentinel/connection.js'
import { ioredisSentinel, SentinelDescription } from '../sentinel/drivers.js'
import type { RedisClient } from './driver.js'
import { ioredis, isIoredis } from './ioredis.js'
import { isNodeRedis, isOutdated, nodeRedis, OUTDATED } from './node-redis.js'

const unsupported = (description: string): TypeError =>
  new TypeError(
    `redisStore: client must be an ioredis (5 or later) or node-redis (5 or later) client, but got ${description}`,
  )

/**
 * Identifies the driver and topology of the application's client and returns an adapter for it.
 * @throws TypeError for an unsupported client, so that the mistake is not reported later as an outage (B016).
 */
export function detectClient(client: unknown, { database, warnings }: Settings): RedisClient | ClusterSource {
  if (typeof client !== 'object' || client === null) throw unsupported(client === null ? 'null' : typeof client)
  const members = client as Record<string, unknown>
  if (client instanceof SentinelDescription) return sentinelClient(client.source(database), warnings)
  if (typeof members.then === 'function') throw unsupported('a promise; await it first')
  if ('shaScripts' in members && 'keyData' in members)
    throw unsupported("an ioredis-mock client. In tests, use testLeases() from 'holdfast/testing' instead")
  if (isIoredisCluster(members)) return ioredisCluster(members)
  if (isNodeRedisCluster(members)) return nodeRedisCluster(members)
  if (members.isCluster === true || 'slots' in members || typeof members.nodes === 'function')
    throw unsupported(
      'a Redis Cluster client that does not expose its options. ' +
        'Use Cluster from ioredis, or createCluster from node-redis 5 or later',
    )
  if (typeof members.getMasterNode === 'function')
    throw unsupported(
      'a createSentinel() client, which does not expose its options. ' +
        'Pass the same options to redisStore(redisSentinel(createClient, options))',
    )
  if (typeof members.duplicate !== 'function') throw unsupported(`an object without duplicate(). ${ADVISE_URL}`)
  if (isIoredis(members)) {
    // Version 5 removed this option. Earlier versions are rejected because they are untested.
    if ('dropBufferSupport' in members.options) throw unsupported('a client from ioredis 4 or older')
    if (members.options.role === 'slave')
      throw unsupported(`a client for replicas (role: 'slave'). Only a master can grant leases; remove that option`)
    return members.options.sentinels
      ? sentinelClient(ioredisSentinel(members, database), warnings)
      : ioredis(members, database)
  }
  if (isNodeRedis(members)) {
    if (isOutdated(members)) throw unsupported(`a client from ${OUTDATED}`)
    return nodeRedis(members, database)
  }
  throw unsupported(
    `an unrecognized object. ${ADVISE_URL}. Mocks and node-redis 4 and older are not supported; ` +
      "in tests, use testLeases() from 'holdfast/testing'",
  )
}
