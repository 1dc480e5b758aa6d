import { setTimeout as sleep } from 'node:timers/promises'
import { Opened } from '../servers/redis-clients.js'
import { redisCluster } from '../servers/redis-cluster.js'
import { CLUSTER_CLIENTS } from '../servers/redis-cluster-clients.js'
import { slotOfName } from './cluster-fixture.js'
import { KEY, type Topology } from './failover.js'

/** The master is that of the key for which all contend. The caller ends it. */
export async function clusterTopology(): Promise<Topology & { end(): Promise<void> }> {
  const cluster = await redisCluster()
  const slot = slotOfName(KEY)
  const clients = new Opened(CLUSTER_CLIENTS)
  return {
    name: 'Cluster',
    libraries: ['ioredis 6 Cluster', 'node-redis 6 createCluster'],
    open: (name) => clients.open(name, { ports: cluster.ports }),
    close: (client) => clients.close(client),
    stallReplication: () => cluster.stallReplication(slot),
    async replaceMaster() {
      await cluster.failover(slot)
    },
    async settle() {
      for (const server of cluster.servers) if (server.pid === 0) await server.start()
      await cluster.waitUntilSettled()
      // It may not have noticed yet that it is a replica by now.
      const master = await cluster.masterOf(slot)
      while (!/connected_slaves:[1-9]/.test(`${await master.send('INFO', 'replication')}`)) await sleep(20)
    },
    end: () => cluster.end(),
  }
}
