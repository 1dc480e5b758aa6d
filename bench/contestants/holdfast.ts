import { createLeases } from '../../src/index.js'
import { quorumStore } from '../../src/stores/quorum.js'
import { redisStore } from '../../src/stores/redis.js'
import { connectAll } from '../support/connect.js'
import type { Contestant, Entry, Setup } from './contestant.js'

export const holdfast: Entry = {
  name: 'holdfast',
  note: 'Default settings: fencing token, owner check, renewal and deadline.',
  sends: ['evalsha', 'eval', 'subscribe', 'unsubscribe'],
  isRedlock: true,
  isPeer: false,
  serverKey: (key) => `holdfast:lease:default:${key}`,
  open,
}

async function open({ ports, ttlMs }: Setup): Promise<Contestant> {
  // The server is new and has never held a lease, so the restart grace period is unnecessary.
  const stores = (await connectAll(ports)).map((client) => redisStore(client, { trustRestart: true }))
  const [only] = stores
  const leases = createLeases(only && stores.length === 1 ? only : quorumStore(stores), { ttlMs })
  const acquire = (key: string) => leases.acquire(key)
  return { acquire, hold: acquire }
}
