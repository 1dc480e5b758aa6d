/** A quorum whose members are Redis Clusters without replicas. */

import { type RedisClusterOptions, redisCluster } from '../../../lab/torture/servers/redis-cluster.js'
import { quorumStore } from '../../../src/stores/quorum.js'
import { type RedisOptions, redisStore } from '../../../src/stores/redis.js'
import { CLUSTER_CLIENTS, type ClusterClientOptions } from '../servers/redis-cluster-clients.js'

export const startClusters = (options: RedisClusterOptions = {}) =>
  Promise.all([1, 2, 3].map(() => redisCluster({ replicas: false, nodeTimeoutMs: 15_000, ...options })))

/** The client never connects, so it needs no closing. */
export const clusterMember = (cluster: ClusterClientOptions, options: RedisOptions = {}) =>
  redisStore(CLUSTER_CLIENTS[1].open(cluster), { trustRestart: true, connectTimeoutMs: 10_000, ...options })

/** The default member timeout would expire on a loaded machine. */
export const openClusterQuorum = (clusters: readonly ClusterClientOptions[], options: RedisOptions = {}) =>
  quorumStore(
    clusters.map((cluster) => clusterMember(cluster, options)),
    { memberTimeoutMs: 3_000 },
  )
