/**
 * Extracts seed addresses and connection settings from a Cluster client. Commands never go through that client: it
 * queues, redirects and resends them, which makes it impossible to know whether a failed command was executed.
 */
import { type Address, type AddressMap, mapAddress } from '../../../util/address.js'
import type { RedisClient } from '../drivers/driver.js'
import { type Ioredis, ioredis } from '../drivers/ioredis.js'
import { type NodeRedis, nodeRedis } from '../drivers/node-redis.js'

export interface ClusterSource {
  readonly seeds: readonly Address[]
  /** Returns a single-server client with the settings that the driver would use for this node. */
  node(address: Address): RedisClient
  /** Applies the client's NAT mapping to an address that the cluster announces. */
  translate(address: Address): Address
}

/** Parses `host:port` from a redirection, in which IPv6 hosts have no brackets. Returns `null` if it is invalid. */
export function parseNodeAddress(text: string, defaultHost: string): Address | null {
  const colon = text.lastIndexOf(':')
  const port = Number(text.slice(colon + 1))
  if (colon < 0 || !Number.isInteger(port) || port < 1 || port > 65_535) return null
  const host = text.slice(0, colon).replace(/^\[(.*)\]$/, '$1')
  return { host: host === '' || host === '?' ? defaultHost : host, port }
}

interface Login {
  readonly username?: string
  readonly password?: string
}

interface Seed extends Address {
  readonly login: Login
  readonly tls: boolean
}

/** Parses `redis://user:password@host:port`, a `rediss://` URL, `host:port`, or a local port number. */
function parseSeed(text: string): Seed {
  const url = new URL(/^[a-z]+:\/\//i.test(text) ? text : `redis://${/^\d+$/.test(text) ? `127.0.0.1:${text}` : text}`)
  const [username, password] = [decodeURIComponent(url.username), decodeURIComponent(url.password)]
  return {
    host: url.hostname.replace(/^\[(.*)\]$/, '$1') || '127.0.0.1',
    port: Number(url.port || 6_379),
    login: { ...(username && { username }), ...(password && { password }) },
    tls: url.protocol === 'rediss:',
  }
}

const seedFromOptions = (source: Partial<Address> & Login & { readonly tls?: unknown }): Seed => ({
  host: source.host ?? '127.0.0.1',
  port: Number(source.port ?? 6_379),
  login: {
    ...(source.username && { username: source.username }),
    ...(source.password && { password: source.password }),
  },
  tls: Boolean(source.tls),
})

/** The parts of `Cluster` that the store uses (ioredis 5 and 6, and iovalkey). */
export interface IoredisCluster {
  readonly isCluster: true
  readonly options: { readonly redisOptions?: Login & { readonly tls?: unknown }; readonly natMap?: AddressMap }
  /** Private to the driver: the seed nodes as they were passed to the constructor. */
  readonly startupNodes: readonly (string | number | (Partial<Address> & Login))[]
  readonly connectionPool: { reset(nodes: readonly Address[]): void }
  nodes(): Ioredis[]
  duplicate(nodes: readonly object[], options: object): IoredisCluster
}

export const isIoredisCluster = (source: object): source is IoredisCluster =>
  'isCluster' in source &&
  source.isCluster === true &&
  'startupNodes' in source &&
  Array.isArray(source.startupNodes) &&
  'connectionPool' in source

export function ioredisCluster(source: IoredisCluster): ClusterSource {
  const seeds = source.startupNodes.map((node) =>
    typeof node === 'object' ? seedFromOptions(node) : parseSeed(`${node}`),
  )
  const { redisOptions = {}, natMap } = source.options
  const login = redisOptions.password ? {} : (seeds.find((seed) => seed.login.password)?.login ?? {})
  const tls = redisOptions.tls === undefined && seeds.some((seed) => seed.tls) ? { tls: {} } : {}
  // The copy never connects. Its pool is the only way to get a single-node client without importing the driver.
  const copy = source.duplicate([], { lazyConnect: true, redisOptions: { ...redisOptions, lazyConnect: true } })
  copy.connectionPool.reset([{ host: 'localhost', port: 0 }])
  const [template] = copy.nodes()
  if (!template) throw new TypeError('redisStore: this Cluster client version is not supported; use ioredis 5 or 6')
  // Read for each connection, because the application may have rotated its credentials.
  const currentLogin = (): Login => seedFromOptions(source.options.redisOptions ?? {}).login
  return {
    seeds,
    translate: (address) => mapAddress(natMap, address),
    node(address) {
      const nodeOptions = { ...login, ...tls, host: address.host, port: address.port, path: undefined, db: 0 }
      return ioredis({
        options: { host: address.host, port: address.port },
        duplicate: (overrides: object) => template.duplicate({ ...overrides, ...nodeOptions, ...currentLogin() }),
      } as unknown as Ioredis)
    },
  }
}

interface NodeRedisRoot extends Login {
  readonly url?: string
  readonly socket?: Partial<Address> & { readonly tls?: boolean }
}

/** The parts of a `createCluster()` client that the store uses (node-redis 5 and 6). */
export interface NodeRedisCluster {
  readonly _options: {
    readonly rootNodes: readonly NodeRedisRoot[]
    readonly defaults?: NodeRedisRoot
    readonly nodeAddressMap?: AddressMap
  }
  readonly _slots: { nodeClient(node: { client?: NodeRedis }): Promise<unknown> }
  duplicate(overrides: object): NodeRedisCluster
}

export const isNodeRedisCluster = (source: object): source is NodeRedisCluster =>
  '_options' in source && '_slots' in source && 'nodeByAddress' in source && 'duplicate' in source

export function nodeRedisCluster(source: NodeRedisCluster): ClusterSource {
  const { rootNodes, defaults = {}, nodeAddressMap } = source._options
  const seeds = rootNodes.map((root) =>
    root.url === undefined ? seedFromOptions({ ...root, ...root.socket, tls: root.socket?.tls }) : parseSeed(root.url),
  )
  const login = defaults.password ? {} : (seeds.find((seed) => seed.login.password)?.login ?? {})
  const tls = defaults.socket?.tls === undefined && seeds.some((seed) => seed.tls) ? { tls: true } : {}
  const template = createNodeTemplate(source)
  return {
    seeds,
    translate: (address) => mapAddress(nodeAddressMap, address),
    node(address) {
      const socket = { ...defaults.socket, ...tls, host: address.host, port: address.port, path: undefined }
      return nodeRedis({
        options: { socket, database: 0 },
        duplicate: (overrides: object) => template.duplicate({ ...overrides, ...login, url: undefined, database: 0 }),
      } as unknown as NodeRedis)
    },
  }
}

/**
 * Returns a single-node client to duplicate. The driver connects every node client that it creates, so this one is
 * given a socket path that cannot exist. The attempt fails without network traffic.
 */
function createNodeTemplate(source: NodeRedisCluster): NodeRedis {
  const unconnectable = { path: '/dev/null/holdfast', reconnectStrategy: false }
  const copy = source.duplicate({
    clientSideCache: undefined,
    nodeAddressMap: () => unconnectable,
    defaults: { ...source._options.defaults, socket: { ...source._options.defaults?.socket, ...unconnectable } },
  })
  ;(copy as unknown as NodeJS.EventEmitter).on('error', () => {})
  const node: { client?: NodeRedis; readonly address: string } = { address: '' }
  copy._slots.nodeClient(node).catch(() => {})
  if (!node.client) throw new Error('redisStore: this Cluster client version is not supported; use node-redis 5 or 6')
  return node.client
}
