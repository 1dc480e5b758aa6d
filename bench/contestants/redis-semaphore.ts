import { connectAll } from '../support/connect.js'
import { load, versionOf } from '../support/peers.js'
import type { Contestant, Entry, Held, Setup } from './contestant.js'

export const redisSemaphore: Entry = {
  name: `redis-semaphore ${versionOf('redis-semaphore')}`,
  note: 'Mutex, or RedlockMutex for a quorum. Polls every 10 ms and renews automatically. No fencing token.',
  sends: ['set', 'evalsha', 'eval'],
  isRedlock: true,
  isPeer: true,
  serverKey: (key) => `mutex:${key}`,
  open,
}

interface Mutex extends Held {
  acquire(): Promise<void>
}

type MakeMutex = new (clients: unknown, key: string, options: object) => Mutex

async function open({ ports, ttlMs }: Setup): Promise<Contestant> {
  const { Mutex, RedlockMutex } = load<Record<'Mutex' | 'RedlockMutex', MakeMutex>>('redis-semaphore')
  const clients = await connectAll(ports)
  const options = { lockTimeout: ttlMs, acquireTimeout: Number.POSITIVE_INFINITY, refreshInterval: ttlMs / 3 }
  const acquire = async (key: string): Promise<Held> => {
    const mutex = clients.length > 1 ? new RedlockMutex(clients, key, options) : new Mutex(clients[0], key, options)
    await mutex.acquire()
    return mutex
  }
  return { acquire, hold: acquire }
}
