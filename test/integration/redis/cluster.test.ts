/** The conformance suite on a Redis Cluster, divided between the drivers. */
import { after } from 'node:test'
import { redisCluster } from '../../../lab/torture/servers/redis-cluster.js'
import { clusterHarness } from '../../support/redis/cluster-fixture.js'
import { conformanceSharedBy } from '../../support/redis/harness.js'
import { CLUSTER_CLIENTS } from '../../support/servers/redis-cluster-clients.js'

const cluster = await redisCluster({ replicas: false, nodeTimeoutMs: 15_000 })
after(() => cluster.end())
const newest = CLUSTER_CLIENTS.filter(({ name }) => name.includes('6'))
await conformanceSharedBy(await Promise.all(newest.map((library) => clusterHarness(cluster, library))), 4)
