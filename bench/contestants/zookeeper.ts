/** Lock implementations for ZooKeeper. */
import { createLeases } from '../../src/index.js'
import { zookeeperStore } from '../../src/stores/zookeeper.js'
import { load, versionOf } from '../support/peers.js'
import type { Contestant, Entry, Setup } from './contestant.js'
import { entry } from './database.js'

interface Peer {
  createClient(servers: string, options: object): PeerClient
  readonly CreateMode: { readonly EPHEMERAL_SEQUENTIAL: number }
}
type Done<T> = (error: Error | null, value: T) => void
interface PeerClient {
  once(event: 'connected', listener: () => void): void
  connect(): void
  mkdirp(path: string, done: Done<string>): void
  create(path: string, mode: number, done: Done<string>): void
  getChildren(path: string, done: Done<string[]>): void
  exists(path: string, watcher: () => void, done: Done<object | null>): void
  remove(path: string, done: Done<void>): void
}

const call = <T>(start: (done: Done<T>) => void): Promise<T> =>
  new Promise((resolve, reject) => start((error, value) => (error ? reject(error) : resolve(value))))

/** The recipe from the ZooKeeper manual: create a sequential znode and watch its predecessor. */
const recipe = async ({ ports: [port], ttlMs }: Setup): Promise<Contestant> => {
  const { createClient, CreateMode } = load<Peer>('node-zookeeper-client')
  const client = createClient(`127.0.0.1:${port}`, { sessionTimeout: ttlMs })
  const connected = new Promise<void>((resolve) => client.once('connected', resolve))
  client.connect()
  await connected
  const created = new Set<string>()
  const acquire = async (key: string) => {
    const parent = `/recipe/${key}`
    if (!created.has(parent)) await call<string>((done) => client.mkdirp(parent, done))
    created.add(parent)
    const path = await call<string>((done) => client.create(`${parent}/lock-`, CreateMode.EPHEMERAL_SEQUENTIAL, done))
    const name = path.slice(parent.length + 1)
    for (;;) {
      const names = (await call<string[]>((done) => client.getChildren(parent, done))).sort()
      const index = names.indexOf(name)
      if (index === 0) return { release: () => call<void>((done) => client.remove(path, done)) }
      await new Promise<void>((resolve, reject) => {
        const before = `${parent}/${names[index - 1]}`
        client.exists(before, resolve, (error, stat) => (error ? reject(error) : stat || resolve()))
      })
    }
  }
  return { acquire, hold: acquire }
}

const leases = async ({ ports: [port], ttlMs }: Setup): Promise<Contestant> => {
  const manager = createLeases(zookeeperStore({ servers: `127.0.0.1:${port}`, sessionTimeoutMs: ttlMs }), { ttlMs })
  const acquire = (key: string) => manager.acquire(key)
  return { acquire, hold: acquire }
}

export const ZOOKEEPER = {
  'zookeeper-recipe': {
    ...entry(
      `node-zookeeper-client ${versionOf('node-zookeeper-client')}`,
      'The standard recipe with ephemeral sequential znodes. No deadline or fencing token.',
      recipe,
    ),
    isPeer: true,
  },
  'zookeeper-holdfast': entry('holdfast', 'Default settings: fencing token, renewal and deadline.', leases),
} as const satisfies Record<string, Entry>
