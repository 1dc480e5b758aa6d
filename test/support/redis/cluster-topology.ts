import { setTimeout as sleep } from 'node:timers/promises'
import { Opened } from '../servers/redis-clients.js'
import { redisCluster } from '../servers/redis-cluster.js'
import { CLUSTER_CLIENTS } from '../servers/redis-cluster-clients.js'
import { slotOfName } from './cluster-fixture.js'
import { KEY, type Topology } from './failover.js'

/** Starts a cluster in which failovers target the master of the contended key. The caller must call `end()`. */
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
      // Wait until the restarted node has rejoined as a replica.
      const master = await cluster.masterOf(slot)
      while (!/connected_slaves:[1-9]/.test(`${await master.send('INFO', 'replication')}`)) await sleep(20)
    },
    end: () => cluster.end(),
  }
}
