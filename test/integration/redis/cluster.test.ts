/** The whole suite on a Redis Cluster, through the newest of each client library. Skipped visibly where there is no server. */
import { after } from 'node:test'
import { clusterHarness } from '../../support/redis-cluster-bed.js'
import { conformanceOf } from '../../support/redis-harness.js'
import { redisCluster } from '../../support/servers/redis-cluster.js'
import { CLUSTER_CLIENTS } from '../../support/servers/redis-cluster-clients.js'

const cluster = await redisCluster({ replicas: false })
after(() => cluster.end())
const newest = CLUSTER_CLIENTS.filter(({ name }) => name.includes('6'))
await conformanceOf(await Promise.all(newest.map((library) => clusterHarness(cluster, library))))
