import { Opened } from '../servers/redis-clients.js'
import { type SentinelSet, sentinelSet } from '../servers/redis-sentinel.js'
import { SENTINEL_CLIENTS } from '../servers/redis-sentinel-clients.js'
import type { Topology } from './failover.js'

/** Starts a Sentinel deployment. The caller must call `end()`. */
export async function sentinelTopology(): Promise<Topology & { readonly set: SentinelSet; end(): Promise<void> }> {
  const set = await sentinelSet()
  const clients = new Opened(SENTINEL_CLIENTS)
  return {
    name: 'Sentinel',
    libraries: ['ioredis 6', 'node-redis 6'],
    set,
    open: (name) => clients.open(name, { sentinels: set.addresses }),
    close: (client) => clients.close(client),
    stallReplication: () => set.stallReplication(),
    async replaceMaster() {
      await set.replaced(await set.killMaster())
    },
    settle: () => set.waitUntilSettled(),
    end: () => set.end(),
  }
}
