import { createLeases, type Leases } from '../../src/index.js'
import { quorumStore } from '../../src/stores/quorum.js'
import { type RedisClientLike, redisStore } from '../../src/stores/redis.js'
import { connectAll, connectCluster } from '../support/connect.js'
import type { Contestant, Entry, Setup } from './contestant.js'

export const holdfast: Entry = {
  name: 'holdfast',
  note: 'Default settings: fencing token, owner check, renewal and deadline.',
  sends: ['evalsha', 'eval', 'subscribe', 'unsubscribe'],
  isRedlock: true,
  isPeer: false,
  serverKey: (key) => `holdfast:lease:default:${key}`,
  open: async (setup) => contestantFor(await openWithIoredis(setup)),
}

export const holdfastRun: Entry = {
  ...holdfast,
  name: 'holdfast run()',
  note: 'Throughput of leases.run(key, { waitMs }, work) with empty work.',
  async open(setup) {
    const leases = await openWithIoredis(setup)
    return { ...contestantFor(leases), cycle: (key) => leases.run(key, { waitMs: 5_000 }, async () => {}) }
  },
}

export const holdfastNodeRedis: Entry = {
  ...holdfast,
  name: 'holdfast on node-redis',
  note: 'Default settings, with node-redis instead of ioredis.',
  async open({ ports, ttlMs }) {
    const { createClient } = await import('redis')
    const clients = ports.map((port) => createClient({ socket: { host: '127.0.0.1', port } }))
    return contestantFor(openLeases(clients, ttlMs))
  },
}

async function openWithIoredis({ ports, isCluster, isClusterQuorum, ttlMs }: Setup): Promise<Leases> {
  if (isClusterQuorum) return openLeases(await Promise.all(ports.map((port) => connectCluster([port]))), ttlMs)
  return openLeases(isCluster ? [await connectCluster(ports)] : await connectAll(ports), ttlMs)
}

function openLeases(clients: readonly RedisClientLike[], ttlMs: number): Leases {
  // The server is new and has never held a lease, so the restart grace period is unnecessary.
  const stores = clients.map((client) => redisStore(client, { trustRestart: true }))
  const [only] = stores
  return createLeases(only && stores.length === 1 ? only : quorumStore(stores), { ttlMs })
}

export function contestantFor(leases: Leases): Contestant {
  const acquire = (key: string) => leases.acquire(key)
  return { acquire, hold: acquire, using: (key, work) => leases.run(key, { waitMs: 60_000 }, work) }
}
