/**
 * The one small port to client libraries. Of the client that is given only `duplicate()` is used: connections of our own leave
 * its prefix, its queues, its resends and its type mappings behind, and do not queue behind the application's commands.
 */

import type { Clock } from '../../runtime/environment.js'
import type { Finding } from '../../store.js'
import {
  type ClusterSource,
  ioredisCluster,
  isIoredisCluster,
  isNodeRedisCluster,
  nodeRedisCluster,
} from './cluster-clients.js'
import type { ReadSelectedDatabase } from './database.js'
import { ioredis, isIoredis } from './ioredis.js'
import { isNodeRedis, nodeRedis } from './node-redis.js'
import { sentinelClient } from './sentinel.js'
import { ioredisSentinel, SentinelDescription } from './sentinel-clients.js'

/** Who asked a question: told one of the two, once. */
export interface Asker {
  answered(reply: unknown): void
  failed(error: unknown): void
}

/** One TCP connection, never reconnected: it ends with the server's life, and so does everything asked of it. */
export interface Wire {
  /** Calls one of them, once. May throw instead. */
  send(args: readonly string[], asker: Asker): void
  subscribe(channel: string): Promise<unknown>
  unsubscribe(channel: string): Promise<unknown>
  /** Nothing is under way, and from now on only `send` and `destroy` are used: it may take a shorter way. */
  shorten?(): void
  /** Whether it keeps the process running. */
  hold(keepsRunning: boolean): void
  /** At once, without waiting for anything. */
  destroy(): void
}

export interface WireEvents {
  /** It is of no use from now on. May come several times, and before it was ready. */
  ended(error: unknown): void
  message(channel: string, text: string): void
}

export interface RedisClient {
  /** For people, without secrets: `redis at host:port`. */
  readonly place: string
  /** The database of the store's connections. Default 0. */
  readonly database?: number
  readonly readSelectedDatabase?: ReadSelectedDatabase | undefined
  /** `ready` rejects when it cannot be connected, or may not log in. */
  connect(events: WireEvents, clock: Clock): Opened
  /** What weakens the promise, whatever the server says of itself. */
  findings?(): readonly Finding[]
}

export interface Opened {
  readonly wire: Wire
  readonly ready: Promise<unknown>
}

/** The least that is asked of an ioredis (5 and newer) or node-redis (4 and newer) client, or what `redisSentinel` made. */
export interface RedisClientLike {
  // biome-ignore lint/suspicious/noExplicitAny: the libraries' own types differ in every version
  duplicate(overrides?: any): any
}

const EXPECTED = 'a client of ioredis (5 or newer) or node-redis (the package redis, 4 or newer)'

const SENTINEL =
  'what createSentinel made, which keeps its settings to itself; write ' +
  'redisStore(redisSentinel(createClient, options)), with the options that createSentinel was given'

/** @throws TypeError for everything else: a wrong client must not look like a store that is down (B016). */
export function clientOf(given: unknown, database?: number): RedisClient | ClusterSource {
  const refuse = (what: string) => new TypeError(`redisStore: expected ${EXPECTED}, but got ${what}`)
  if (typeof given !== 'object' || given === null) throw refuse(given === null ? 'null' : typeof given)
  const members = given as Record<string, unknown>
  if (given instanceof SentinelDescription) return sentinelClient(given.source(database))
  if (typeof members.then === 'function') throw refuse('a promise; await it first')
  if (isIoredisCluster(members)) return ioredisCluster(members)
  if (isNodeRedisCluster(members)) return nodeRedisCluster(members)
  if (members.isCluster === true || 'slots' in members || typeof members.nodes === 'function')
    throw refuse(
      'a client of a Redis Cluster that keeps its settings to itself; use Cluster of ioredis, or createCluster of node-redis 5 or newer',
    )
  if (typeof members.getMasterNode === 'function') throw refuse(SENTINEL)
  if (typeof members.duplicate !== 'function') throw refuse('an object without duplicate()')
  if (isIoredis(members)) {
    // An option that 5 has dropped. What nobody tests is better not trusted with leases.
    if ('dropBufferSupport' in members.options) throw refuse('a client of ioredis 4 or older')
    if (members.options.role === 'slave')
      throw refuse(`a client for replicas (role: 'slave'), and only a master may grant`)
    return members.options.sentinels ? sentinelClient(ioredisSentinel(members, database)) : ioredis(members, database)
  }
  if (isNodeRedis(members)) return nodeRedis(members, database)
  throw refuse('an object that is neither (node-redis 3 and older cannot be used)')
}
