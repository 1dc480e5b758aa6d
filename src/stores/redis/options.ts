/** What `redisStore` is given, checked on entry. */

import { type Environment, systemEnvironment } from '../../runtime/environment.js'
import * as check from '../../util/validate.js'
import { StoreWarnings } from '../../util/warnings.js'

export interface RedisOptions {
  /**
   * What all keys and channels of this store begin with, up to 64 bytes. Stores with different prefixes do not see
   * each other. Default `'holdfast'`. The `keyPrefix` of a client plays no part.
   */
  readonly prefix?: string
  /**
   * The longest TTL with its lock delay, in ms: **one number for the whole fleet**, since it is also how long a server that came back
   * without its memory grants nothing. Default 30,000; from 1,000 to 86,400,000.
   */
  readonly maxTtlMs?: number
  /**
   * Grant at once after a restart, even if the server may have lost its leases: a holder from before may still be at
   * work, so two may hold. For development. Default `false`.
   */
  readonly trustRestart?: boolean
  /** Grant although the server's eviction policy may throw leases away before their time. Default `false`. */
  readonly allowEviction?: boolean
  /**
   * How many replicas must have an acquisition or a renewal before it counts (Redis: WAIT), 0 to 10. Makes it rarer that a
   * failover loses a lease, and cannot exclude it: see `docs/stores/redis.md`. Default 0.
   */
  readonly waitReplicas?: number
  /**
   * The database that stores the leases, whatever the client has selected. It must be the same in every process, and
   * 0 on a Cluster. Default: the database that the client was created with; a later `select()` is not followed.
   */
  readonly database?: number
  /**
   * Time limit in ms for opening a connection, including TLS, fetching credentials and logging in. Each call is still
   * limited by `callTimeoutMs`. Default 2,000; from 100 to 60,000.
   */
  readonly connectTimeoutMs?: number
  /** Clock and randomness. Default: the system's. */
  readonly environment?: Environment
}

export interface Settings {
  readonly prefix: string
  readonly maxTtlMs: number
  readonly trustRestart: boolean
  readonly allowEviction: boolean
  readonly waitReplicas: number
  readonly database: number | undefined
  readonly connectTimeoutMs: number
  readonly environment: Environment
  readonly warnings: StoreWarnings
}

const NAMES = [
  'prefix',
  'maxTtlMs',
  'trustRestart',
  'allowEviction',
  'waitReplicas',
  'database',
  'connectTimeoutMs',
  'environment',
]
const MAX_REPLICAS = 10
const MAX_DATABASE = 2 ** 31 - 1
export const CONNECT_TIMEOUT_MS = { default: 2_000, min: 100, max: 60_000 }
export const MAX_TTL_MS = { default: 30_000, min: 1_000, max: 86_400_000 }

/** @throws TypeError for the wrong kind and for unknown names, RangeError for a value out of bounds. */
export function checked(options: RedisOptions): Settings {
  check.knownOptions('redisStore', options, NAMES)
  const { environment = systemEnvironment() } = options
  const {
    prefix = 'holdfast',
    maxTtlMs = MAX_TTL_MS.default,
    trustRestart = false,
    allowEviction = false,
    waitReplicas = 0,
    database,
    connectTimeoutMs = CONNECT_TIMEOUT_MS.default,
  } = options
  checkPrefix(prefix)
  check.duration('maxTtlMs', maxTtlMs, MAX_TTL_MS.max, MAX_TTL_MS.min)
  check.boolean('trustRestart', trustRestart)
  check.boolean('allowEviction', allowEviction)
  check.integer('waitReplicas', waitReplicas, [0, MAX_REPLICAS])
  if (database !== undefined) check.integer('database', database, [0, MAX_DATABASE])
  check.duration('connectTimeoutMs', connectTimeoutMs, CONNECT_TIMEOUT_MS.max, CONNECT_TIMEOUT_MS.min)
  return {
    prefix,
    maxTtlMs,
    trustRestart,
    allowEviction,
    waitReplicas,
    database,
    connectTimeoutMs,
    environment,
    warnings: new StoreWarnings(),
  }
}

function checkPrefix(prefix: unknown): void {
  const expected =
    'prefix must be well-formed text of 1 to 64 bytes without braces, control characters, :lease: and :line:'
  if (typeof prefix !== 'string') throw new TypeError(`${expected}, but got ${String(prefix)}`)
  const bytes = Buffer.byteLength(prefix)
  if (bytes < 1 || bytes > 64 || !prefix.isWellFormed() || /[{}\p{Cc}]|:(?:lease|line)(?:$|:)/u.test(prefix)) {
    throw new RangeError(`${expected}, but got ${JSON.stringify(prefix)}`)
  }
}
