/** The conformance suite with `plainKey`, on one server, a Cluster and a quorum. */
import { after } from 'node:test'
import { redisCluster } from '../../../lab/torture/servers/redis-cluster.js'
import { redisStore } from '../../../src/stores/redis.js'
import { conformanceOf, redisHarness } from '../../support/redis/harness.js'
import { openQuorum, volatileServers, waitForAllVotes } from '../../support/redis/quorum.js'
import { IOREDIS } from '../../support/servers/redis-clients.js'
import { CLUSTER_CLIENTS } from '../../support/servers/redis-cluster-clients.js'

const [server, ...members] = await volatileServers(4)
const cluster = await redisCluster({ replicas: false, nodeTimeoutMs: 15_000 })
const library = CLUSTER_CLIENTS[0]
const client = library.open({ ports: cluster.ports })
after(() => Promise.all([library.close(client), ...[server, cluster, ...members].map((each) => each.end())]))

const options = { trustRestart: true, plainKey: (key, namespace) => `app:${JSON.stringify([namespace, key])}` }
const single = await redisHarness('one server', server, IOREDIS, {}, options)
const ports = members.map(({ port }) => port)
const common = { wait: single.wait, ttlMs: 1_000 }
await conformanceOf([
  single,
  { ...common, name: 'Cluster', open: async () => redisStore(client, options) },
  {
    ...common,
    name: 'quorum',
    open: () => openQuorum(ports, options, { memberTimeoutMs: 3_000 }).then(waitForAllVotes),
  },
])
