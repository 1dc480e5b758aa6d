/**
 * What is taken from a client of a Redis Cluster: where to begin, and how its nodes are connected to. Its own way of commands is not
 * used, for it follows redirections, resends and queues by itself, so that nobody could say what was carried out.
 */
import { type Address, type AddressMap, mapAddress } from '../../util/address.js'
import type { RedisClient } from './client.js'
import { type Ioredis, ioredis } from './ioredis.js'
import { type NodeRedis, nodeRedis } from './node-redis.js'

export interface ClusterSource {
  readonly seeds: readonly Address[]
  /** A client for one server, as the library would make it for this node. */
  node(address: Address): RedisClient
  /** Where an address that the cluster tells is reached from here. */
  translate(address: Address): Address
}

/** What a cluster says of a node: `host:port`, the host of IPv6 without brackets. `null` for no address. */
export function addressOf(text: string, hostWithout: string): Address | null {
  const colon = text.lastIndexOf(':')
  const port = Number(text.slice(colon + 1))
  if (colon < 0 || !Number.isInteger(port) || port < 1 || port > 65_535) return null
  const host = text.slice(0, colon).replace(/^\[(.*)\]$/, '$1')
  return { host: host === '' || host === '?' ? hostWithout : host, port }
}

interface Login {
  readonly username?: string
  readonly password?: string
}

interface Seed extends Address {
  readonly login: Login
  readonly tls: boolean
}

/** `redis://user:password@host:port`, `rediss://…`, `host:port`, or a port of this host. */
function seedOf(text: string): Seed {
  const url = new URL(/^[a-z]+:\/\//i.test(text) ? text : `redis://${/^\d+$/.test(text) ? `127.0.0.1:${text}` : text}`)
  const [username, password] = [decodeURIComponent(url.username), decodeURIComponent(url.password)]
  return {
    host: url.hostname.replace(/^\[(.*)\]$/, '$1') || '127.0.0.1',
    port: Number(url.port || 6_379),
    login: { ...(username && { username }), ...(password && { password }) },
    tls: url.protocol === 'rediss:',
  }
}

const seedIn = (given: Partial<Address> & Login & { readonly tls?: unknown }): Seed => ({
  host: given.host ?? '127.0.0.1',
  port: Number(given.port ?? 6_379),
  login: { ...(given.username && { username: given.username }), ...(given.password && { password: given.password }) },
  tls: Boolean(given.tls),
})

/** The members of a `Cluster` of ioredis that are used (5 and 6, and iovalkey). */
export interface IoredisCluster {
  readonly isCluster: true
  readonly options: { readonly redisOptions?: Login & { readonly tls?: unknown }; readonly natMap?: AddressMap }
  /** Not in its types; as they were given. */
  readonly startupNodes: readonly (string | number | (Partial<Address> & Login))[]
  readonly connectionPool: { reset(nodes: readonly Address[]): void }
  nodes(): Ioredis[]
  duplicate(nodes: readonly object[], options: object): IoredisCluster
}

export const isIoredisCluster = (given: object): given is IoredisCluster =>
  'isCluster' in given &&
  given.isCluster === true &&
  'startupNodes' in given &&
  Array.isArray(given.startupNodes) &&
  'connectionPool' in given

export function ioredisCluster(given: IoredisCluster): ClusterSource {
  const seeds = given.startupNodes.map((node) => (typeof node === 'object' ? seedIn(node) : seedOf(`${node}`)))
  const { redisOptions = {}, natMap } = given.options
  const login = redisOptions.password ? {} : (seeds.find((seed) => seed.login.password)?.login ?? {})
  const tls = redisOptions.tls === undefined && seeds.some((seed) => seed.tls) ? { tls: {} } : {}
  // Never connected: it is there for its options, and because a cluster has no other way to name the class of its nodes.
  const twin = given.duplicate([], { lazyConnect: true, redisOptions: { ...redisOptions, lazyConnect: true } })
  twin.connectionPool.reset([{ host: 'localhost', port: 0 }])
  const [model] = twin.nodes()
  if (!model) throw new TypeError('redisStore: this version of the Cluster client is not supported')
  // Read for each connection, because the application may have rotated its credentials.
  const currentLogin = (): Login => seedIn(given.options.redisOptions ?? {}).login
  return {
    seeds,
    translate: (address) => mapAddress(natMap, address),
    node(address) {
      const own = { ...login, ...tls, host: address.host, port: address.port, path: undefined, db: 0 }
      return ioredis({
        options: { host: address.host, port: address.port },
        duplicate: (overrides: object) => model.duplicate({ ...overrides, ...own, ...currentLogin() }),
      } as unknown as Ioredis)
    },
  }
}

interface NodeRedisRoot extends Login {
  readonly url?: string
  readonly socket?: Partial<Address> & { readonly tls?: boolean }
}

/** The members of what `createCluster` of node-redis makes that are used (5 and 6). */
export interface NodeRedisCluster {
  readonly _options: {
    readonly rootNodes: readonly NodeRedisRoot[]
    readonly defaults?: NodeRedisRoot
    readonly nodeAddressMap?: AddressMap
  }
  readonly _slots: { nodeClient(node: { client?: NodeRedis }): Promise<unknown> }
  duplicate(overrides: object): NodeRedisCluster
}

export const isNodeRedisCluster = (given: object): given is NodeRedisCluster =>
  '_options' in given && '_slots' in given && 'nodeByAddress' in given && 'duplicate' in given

export function nodeRedisCluster(given: NodeRedisCluster): ClusterSource {
  const { rootNodes, defaults = {}, nodeAddressMap } = given._options
  const seeds = rootNodes.map((root) =>
    root.url === undefined ? seedIn({ ...root, ...root.socket, tls: root.socket?.tls }) : seedOf(root.url),
  )
  const login = defaults.password ? {} : (seeds.find((seed) => seed.login.password)?.login ?? {})
  const tls = defaults.socket?.tls === undefined && seeds.some((seed) => seed.tls) ? { tls: true } : {}
  const model = modelOf(given)
  return {
    seeds,
    translate: (address) => mapAddress(nodeAddressMap, address),
    node(address) {
      const socket = { ...defaults.socket, ...tls, host: address.host, port: address.port, path: undefined }
      return nodeRedis({
        options: { socket, database: 0 },
        duplicate: (overrides: object) => model.duplicate({ ...overrides, ...login, url: undefined, database: 0 }),
      } as unknown as NodeRedis)
    },
  }
}

/**
 * A client for one server, to be duplicated. A cluster makes one only to connect it, so it is sent where nothing is, which is over
 * before anything leaves this process.
 */
function modelOf(given: NodeRedisCluster): NodeRedis {
  const nowhere = { path: '/dev/null/holdfast', reconnectStrategy: false }
  const twin = given.duplicate({
    clientSideCache: undefined,
    nodeAddressMap: () => nowhere,
    defaults: { ...given._options.defaults, socket: { ...given._options.defaults?.socket, ...nowhere } },
  })
  ;(twin as unknown as NodeJS.EventEmitter).on('error', () => {})
  const node: { client?: NodeRedis; readonly address: string } = { address: '' }
  twin._slots.nodeClient(node).catch(() => {})
  if (!node.client) throw new Error('this version of node-redis makes no client for a node of a cluster')
  return node.client
}
