/** How each library's settings for Sentinel are read, and how a plain connection like them is made. */

import { type Address, type AddressMap, mapAddress } from '../../util/address.js'
import type { Opened, RedisClientLike, WireEvents } from './client.js'
import type { ReadSelectedDatabase } from './database.js'
import { type Ioredis, OURS, openIoredis, selectedDatabaseReader } from './ioredis.js'
import { type NodeRedis, openNodeRedis } from './node-redis.js'

/** What is the same for both libraries. */
export interface SentinelSource {
  readonly sentinels: readonly Address[]
  /** The name by which the sentinels know the master. */
  readonly master: string
  readonly database: number
  readonly readSelectedDatabase?: ReadSelectedDatabase
  /** One connection, by a client for one server; never by the library's own client for Sentinel, which resends. */
  open(to: Address, what: 'sentinel' | 'server', events: WireEvents): Opened
  /** Where what the sentinels name is reached from here. */
  mapped(address: Address): Address
}

const SENTINEL_PORT = 26_379

/** The options of ioredis for Sentinel that are used. */
interface IoredisOptions {
  readonly name?: string
  readonly db?: number
  readonly sentinels?: readonly { readonly host?: string; readonly port?: number }[] | null
  readonly sentinelUsername?: string | null
  readonly sentinelPassword?: string | null
  readonly sentinelTLS?: object
  readonly enableTLSForSentinelMode?: boolean
  readonly tls?: object
  readonly natMap?: AddressMap
}

export function ioredisSentinel(given: Ioredis, database?: number): SentinelSource {
  const options = given.options as IoredisOptions
  const { sentinels, name = '', tls, sentinelTLS, enableTLSForSentinelMode, natMap } = options
  const db = database ?? Number(options.db ?? 0)
  const plain = { ...OURS, db, sentinels: null, path: null }
  const login = { username: options.sentinelUsername || null, password: options.sentinelPassword || null }
  return {
    sentinels: (sentinels ?? []).map(({ host = 'localhost', port = SENTINEL_PORT }) => ({ host, port })),
    master: name,
    database: db,
    readSelectedDatabase: selectedDatabaseReader(given),
    open(to, what, events) {
      const how =
        what === 'sentinel'
          ? { ...login, db: 0, tls: sentinelTLS }
          : { tls: enableTLSForSentinelMode ? tls : undefined }
      return openIoredis(given.duplicate({ ...plain, ...how, ...to }), events)
    },
    mapped: (address) => mapAddress(natMap, address),
  }
}

/** The options of node-redis' `createSentinel` that play a part; others are let pass. */
export interface RedisSentinelOptions {
  /** The name by which the sentinels know the master. */
  readonly name: string
  readonly sentinelRootNodes: readonly Address[]
  /** Of the servers: `username`, `password`, `database`, `socket` (TLS). */
  readonly nodeClientOptions?: object
  /** Of the sentinels, likewise. */
  readonly sentinelClientOptions?: object
  /** Where what the sentinels name is reached from here. */
  readonly nodeAddressMap?: AddressMap
  readonly [option: string]: unknown
}

/** Known by its class: what it holds are settings, with passwords, which nothing may print. */
export class SentinelDescription implements RedisClientLike {
  readonly #source: (database?: number) => SentinelSource

  constructor(source: (database?: number) => SentinelSource) {
    this.#source = source
  }

  source(database?: number): SentinelSource {
    return this.#source(database)
  }

  duplicate(): SentinelDescription {
    return this
  }
}

// biome-ignore lint/suspicious/noExplicitAny: the libraries' own types differ in every version
type CreateClient = (options: any) => any

/**
 * What `redisStore` takes for the servers behind Redis Sentinel, with node-redis (4 and newer): its `createClient`, and the options
 * that its `createSentinel` takes. (What `createSentinel` makes keeps them to itself. A client of ioredis with `sentinels` is
 * given to `redisStore` as it is.)
 * @throws TypeError for what is neither.
 */
export function redisSentinel(createClient: CreateClient, options: RedisSentinelOptions): RedisClientLike {
  const refuse = (what: string) => new TypeError(`redisSentinel: ${what}`)
  if (typeof createClient !== 'function') throw refuse('expected createClient of the package redis first')
  if (typeof options !== 'object' || options === null) throw refuse('expected the options of createSentinel')
  const { name, sentinelRootNodes, nodeAddressMap } = options
  if (typeof name !== 'string' || name === '')
    throw refuse('name must be what the sentinels call the master, such as "mymaster"')
  if (!Array.isArray(sentinelRootNodes) || sentinelRootNodes.length === 0 || !sentinelRootNodes.every(isAddress))
    throw refuse('sentinelRootNodes must name sentinels: [{ host, port }, …]')
  const nodes = settings('nodeClientOptions', options.nodeClientOptions)
  const asked = settings('sentinelClientOptions', options.sentinelClientOptions)
  const { RESP } = options
  // Every call of createClient makes a class of its own, which takes some 50 ms of CPU.
  let template: NodeRedis | undefined
  const sentinels = sentinelRootNodes.map(({ host, port }) => ({ host, port }))
  return new SentinelDescription((database = nodes.database ?? 0) => ({
    sentinels,
    master: name,
    database,
    open(to, what, events) {
      const those = what === 'sentinel' ? asked : { ...nodes, database }
      template ??= createClient({}) as NodeRedis
      const plain = { ...(RESP !== undefined && { RESP }), ...those, socket: { ...those.socket, ...to } }
      return openNodeRedis(template, plain, events)
    },
    mapped: (address) => mapAddress(nodeAddressMap, address),
  }))

  function settings(what: string, given: unknown = {}): { readonly socket?: object; readonly database?: number } {
    if (typeof given !== 'object' || given === null) throw refuse(`${what} must be an object`)
    if ('url' in given) throw refuse(`${what} must not have a url: addresses come from the sentinels`)
    return given
  }
}

function isAddress(given: unknown): given is Address {
  if (typeof given !== 'object' || given === null || !('host' in given) || !('port' in given)) return false
  const { host, port } = given
  return typeof host === 'string' && host !== '' && Number.isInteger(port) && Number(port) > 0 && Number(port) < 65_536
}
