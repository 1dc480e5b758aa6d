/** A client for `redisStore`. It is never connected: the store duplicates it. */

import { type RedisClientLike, redisSentinel } from '../../stores/redis.js'
import { muteLibraries } from '../output/output.js'
import { bundledDriver, installedDriver } from './drivers.js'
import type { AnyRedis, ClusterDescription, RedisDescription, SentinelDescription } from './redis.js'
import { readNamed, readTlsFiles } from './tls-files.js'

interface Library {
  readonly name: string
  /** The first major version that will do. */
  readonly from: number
  readonly fromForCluster: number
  /** What it exports, and the client that this makes. */
  readonly client: (library: never, description: RedisDescription) => RedisClientLike
  readonly sentinel: (library: never, description: SentinelDescription) => RedisClientLike
  readonly cluster: (library: never, description: ClusterDescription) => RedisClientLike
}

type Ioredis = new (options: object) => RedisClientLike
interface NodeRedis {
  readonly createCluster: (options: object) => RedisClientLike
  readonly createClient: (options: object) => RedisClientLike
}

const IOREDIS: Library = {
  name: 'ioredis',
  from: 5,
  fromForCluster: 5,
  client: ({ default: Redis }: { readonly default: Ioredis }, { database, ...description }) => {
    const { host, port } = endpointOf(description)
    const tls = tlsOf(description)
    return new Redis({ host, port, ...loginOf(description), db: database, ...(tls && { tls }), lazyConnect: true })
  },
  sentinel: ({ default: Redis }: { readonly default: Ioredis }, description) => {
    const tls = tlsOf(description)
    const { username, password } = sentinelLoginOf(description)
    return new Redis({
      sentinels: description.endpoints,
      name: description.master,
      ...loginOf(description),
      db: description.database,
      ...(username !== undefined && { sentinelUsername: username }),
      ...(password !== undefined && { sentinelPassword: password }),
      ...(tls && { tls, sentinelTLS: tls, enableTLSForSentinelMode: true }),
      lazyConnect: true,
    })
  },
  cluster: (
    { Cluster }: { readonly Cluster: new (nodes: object, options: object) => RedisClientLike },
    description,
  ) => {
    const tls = tlsOf(description)
    const redisOptions = { ...loginOf(description), ...(tls && { tls }) }
    return new Cluster([...description.endpoints], { redisOptions, lazyConnect: true })
  },
}

const NODE_REDIS: Library = {
  name: 'redis',
  from: 4,
  fromForCluster: 5,
  client: ({ createClient }: NodeRedis, { database, ...description }) => {
    const tls = tlsOf(description)
    const socket = { ...endpointOf(description), ...(tls && { ...tls, tls: true }) }
    return createClient({ socket, ...loginOf(description), database })
  },
  sentinel: ({ createClient }: NodeRedis, description) => {
    const tls = tlsOf(description)
    const socket = tls && { socket: { ...tls, tls: true } }
    return redisSentinel(createClient, {
      name: description.master,
      sentinelRootNodes: description.endpoints,
      nodeClientOptions: { ...loginOf(description), database: description.database, ...socket },
      sentinelClientOptions: { ...sentinelLoginOf(description), ...socket },
    })
  },
  cluster: ({ createCluster }: NodeRedis, description) => {
    const tls = tlsOf(description)
    const defaults = { ...loginOf(description), ...(tls && { socket: { ...tls, tls: true } }) }
    return createCluster({ rootNodes: description.endpoints.map((socket) => ({ socket })), defaults })
  },
}

/** @throws CliError (exit 64) if a TLS file cannot be read. */
export function redisClient(description: AnyRedis): RedisClientLike {
  // They write to the console: of a password that was not needed, and with DEBUG of every command, passwords too.
  muteLibraries()
  // ioredis comes first because it loads in half the time.
  for (const library of [IOREDIS, NODE_REDIS]) {
    const driver = installedDriver(
      library.name,
      description.kind === 'redis-cluster' ? library.fromForCluster : library.from,
    )
    if (driver) return clientOf(library, driver as never, description)
  }
  return clientOf(IOREDIS, bundledDriver('ioredis') as never, description)
}

function clientOf({ client, sentinel, cluster }: Library, driver: never, description: AnyRedis): RedisClientLike {
  if (description.kind === 'redis-cluster') return cluster(driver, description)
  return description.kind === 'redis' ? client(driver, description) : sentinel(driver, description)
}

function endpointOf({ endpoints }: Pick<RedisDescription, 'endpoints'>): { host: string; port: number } {
  const [endpoint] = endpoints
  if (!endpoint) throw new Error('a description of Redis without a host')
  return endpoint
}

function loginOf({ credentials }: Pick<RedisDescription, 'credentials'>): { username?: string; password?: string } {
  if (credentials === null) return {}
  const { username, password } = credentials
  return username === '' ? { password } : { username, password }
}

/** The password never stands in the URL: what follows its ? is shown. */
function sentinelLoginOf({ parameters }: SentinelDescription): { username?: string; password?: string } {
  const { sentinelUser, sentinelPasswordFile: path } = parameters
  if (path === undefined) return {}
  const password = readNamed('sentinel-password-file', path).toString().trim()
  return { ...(sentinelUser !== undefined && { username: sentinelUser }), password }
}

function tlsOf({ tls, parameters }: Pick<RedisDescription, 'tls' | 'parameters'>): Record<string, Buffer> | null {
  return tls ? readTlsFiles(parameters) : null
}
