import { connectAll } from '../support/connect.js'
import { load, versionOf } from '../support/peers.js'
import type { Contestant, Entry, Held, Setup } from './contestant.js'
import { heldWhile } from './held-while.js'

export const redlockUniversal: Entry = {
  name: `redlock-universal ${versionOf('redlock-universal')}`,
  note: "Polls every 100 ms. PING before a key's first lease. using() renews at 80% of the TTL. No fencing token.",
  sends: ['set', 'evalsha', 'eval', 'ping'],
  isRedlock: true,
  isPeer: true,
  serverKey: (key) => key,
  open,
}

interface Lock {
  acquire(): Promise<object>
  release(handle: object): Promise<unknown>
  using(work: () => Promise<void>): Promise<void>
}
interface Module {
  IoredisAdapter: new (client: unknown) => object
  createLock(config: object): Lock
  createRedlock(config: object): Lock
}

async function open({ ports, ttlMs }: Setup): Promise<Contestant> {
  const { IoredisAdapter, createLock, createRedlock } = load<Module>('redlock-universal')
  const adapters = (await connectAll(ports)).map((client) => new IoredisAdapter(client))
  const common = { ttl: ttlMs, retryAttempts: Number.MAX_SAFE_INTEGER }
  const lockOf = (key: string) =>
    adapters.length > 1
      ? createRedlock({ ...common, adapters, key })
      : createLock({ ...common, adapter: adapters[0], key })
  return {
    async acquire(key): Promise<Held> {
      const lock = lockOf(key)
      const handle = await lock.acquire()
      return { release: () => lock.release(handle) }
    },
    hold: (key) => heldWhile((work) => lockOf(key).using(work)),
  }
}
