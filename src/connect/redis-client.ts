/** Creates the client for `redisStore`. This client never connects: the store duplicates it. */

import { type RedisClientLike, redisSentinel } from '../stores/redis.js'
import { MAX_SECRET_FILE_BYTES } from '../util/read-file.js'
import type { Warn } from '../util/warnings.js'
import { bundledDriver, installedDriver } from './drivers.js'
import type { AnyRedis, ClusterDescription, RedisDescription, SentinelDescription } from './redis-url.js'
import { tlsOptions } from './renewable-tls.js'
import { decodePassword, readParameterFile } from './tls-files.js'

interface Library {
  readonly name: string
  /** Each factory takes the driver module's exports and creates a client. */
  readonly client: (library: never, description: RedisDescription, tls: object | null) => RedisClientLike
  readonly sentinel: (library: never, description: SentinelDescription, tls: object | null) => RedisClientLike
  readonly cluster: (library: never, description: ClusterDescription, tls: object | null) => RedisClientLike
}

type Ioredis = new (options: object) => RedisClientLike
interface NodeRedis {
  readonly createCluster: (options: object) => RedisClientLike
  readonly createClient: (options: object) => RedisClientLike
}

/** The oldest supported major version of both ioredis and node-redis. */
const MIN_MAJOR = 5

/** The default of ioredis 6. Version 5 leaves the delay to the system, which waits two hours. */
const KEEP_ALIVE = { keepAlive: 30_000 }

const IOREDIS: Library = {
  name: 'ioredis',
  client: ({ default: Redis }: { readonly default: Ioredis }, { database, ...description }, tls) => {
    return new Redis({
      ...KEEP_ALIVE,
      ...addressOptions(description),
      ...authOptions(description),
      db: database,
      ...(tls && { tls }),
      lazyConnect: true,
    })
  },
  sentinel: ({ default: Redis }: { readonly default: Ioredis }, description, tls) => {
    const { username, password } = readSentinelAuth(description)
    return new Redis({
      ...KEEP_ALIVE,
      sentinels: description.endpoints.map((endpoint) => ({ ...endpoint, ...familyOption(description) })),
      ...familyOption(description),
      name: description.master,
      ...authOptions(description),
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
    tls,
  ) => {
    const redisOptions = {
      ...KEEP_ALIVE,
      ...familyOption(description),
      ...authOptions(description),
      ...(tls && { tls }),
    }
    return new Cluster([...description.endpoints], { redisOptions, lazyConnect: true })
  },
}

const NODE_REDIS: Library = {
  name: 'redis',
  client: ({ createClient }: NodeRedis, { database, ...description }, tls) => {
    const socket = { ...addressOptions(description), ...(tls && { ...tls, tls: true }) }
    return createClient({ socket, ...authOptions(description), database })
  },
  sentinel: ({ createClient }: NodeRedis, description, tls) => {
    const socket = { ...familyOption(description), ...(tls && { ...tls, tls: true }) }
    return redisSentinel(createClient, {
      name: description.master,
      sentinelRootNodes: description.endpoints,
      nodeClientOptions: { ...authOptions(description), database: description.database, socket },
      sentinelClientOptions: { ...readSentinelAuth(description), socket },
    })
  },
  cluster: ({ createCluster }: NodeRedis, description, tls) => {
    const defaults = {
      ...authOptions(description),
      socket: { ...familyOption(description), ...(tls && { ...tls, tls: true }) },
    }
    return createCluster({ rootNodes: description.endpoints.map((socket) => ({ socket })), defaults })
  },
}

/** @throws InputError if a TLS file cannot be read. */
export function createRedisClient(description: AnyRedis, warn: Warn): RedisClientLike {
  const tls = readTlsOptions(description, warn)
  // ioredis comes first because it loads in half the time.
  for (const library of [IOREDIS, NODE_REDIS]) {
    const driver = installedDriver(library.name, MIN_MAJOR)
    if (driver) return createDriverClient(library, driver as never, description, tls)
  }
  return createDriverClient(IOREDIS, bundledDriver('ioredis') as never, description, tls)
}

function createDriverClient(
  { client, sentinel, cluster }: Library,
  driver: never,
  description: AnyRedis,
  tls: object | null,
): RedisClientLike {
  if (description.kind === 'redis-cluster') return cluster(driver, description, tls)
  return description.kind === 'redis' ? client(driver, description, tls) : sentinel(driver, description, tls)
}

function addressOptions({ endpoints, parameters }: Pick<RedisDescription, 'endpoints' | 'parameters'>): object {
  return parameters.socket ? { path: parameters.socket } : { ...endpoints[0], ...familyOption({ parameters }) }
}

/** Before 5.8.2, ioredis looks up only IPv4 addresses by default. */
function familyOption({ parameters: { family = 0 } }: Pick<RedisDescription, 'parameters'>): object {
  return { family }
}

function authOptions({ credentials }: Pick<RedisDescription, 'credentials'>): { username?: string; password?: string } {
  if (credentials === null) return {}
  const { username, password } = credentials
  return username === '' ? { password } : { username, password }
}

/** Reads the Sentinel credentials. The password comes from a file, because URL parameters appear in messages. */
function readSentinelAuth({ parameters }: SentinelDescription): { username?: string; password?: string } {
  const { sentinelUser, sentinelPasswordFile: path } = parameters
  if (path === undefined) return {}
  const password = decodePassword(path, readParameterFile('sentinel-password-file', path, MAX_SECRET_FILE_BYTES)).trim()
  return { ...(sentinelUser !== undefined && { username: sentinelUser }), password }
}

function readTlsOptions({ tls, parameters }: Pick<RedisDescription, 'tls' | 'parameters'>, warn: Warn): object | null {
  const { serverName } = parameters
  return tls ? { ...tlsOptions(parameters, warn), ...(serverName !== undefined && { servername: serverName }) } : null
}
