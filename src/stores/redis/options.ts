import { type Environment, systemEnvironment } from '../../runtime/environment.js'
import type { StoreTraits } from '../../store.js'
import type { AllowUndefined } from '../../util/allow-undefined.js'
import {
  applyTable,
  duration,
  integer,
  OFF_BY_DEFAULT,
  type OptionTable,
  type Resolved,
} from '../../util/option-table.js'
import * as check from '../../util/validate.js'
import { StoreWarnings } from '../../util/warnings.js'
import {
  type ConnectTuning,
  connectTuning,
  EXPIRING_TRAITS,
  MAX_TTL_MS,
  type TtlLimits,
  ttlLimits,
} from '../shared/options.js'

/** Options of `redisStore()`. */
export interface RedisOptions {
  /**
   * The prefix of all keys and channels, up to 64 bytes. Stores with different prefixes do not exclude each other.
   * Default `'holdfast'`. To change it, follow `docs/stores/changing-stores.md`.
   *
   * The client's `keyPrefix` does not apply. A client that has one needs this option, or a namespace.
   */
  readonly prefix?: string
  /**
   * The maximum TTL plus lock delay, in ms. **Use the same value in every process**, because it also determines the
   * restart grace period. Default 30,000; from 1,000 to 86,400,000. If it is not set, a lease with a heartbeat can
   * have a longer TTL.
   */
  readonly maxTtlMs?: number
  /**
   * Skips the restart grace period, and the wait after a promotion. If a restart or a failover loses a lease, the key
   * can then have two holders. Default `false`.
   */
  readonly trustRestart?: boolean
  /**
   * Grants leases even if the server's eviction policy can delete them early, or if the server hides its policy and has
   * evicted keys. Default `false`.
   */
  readonly allowEviction?: boolean
  /**
   * Set to `false` for a server that hides INFO or its `run_id`. Restart and eviction detection are then off, so a key
   * can have two holders after the server loses data. Default `true`.
   */
  readonly serverChecks?: boolean
  /**
   * Puts all keys into one hash slot, for a single endpoint in front of several shards. It changes the key names, so
   * **use the same value in every process**. A Cluster client always uses hash tags and ignores it. Default `false`.
   *
   * Do not let some processes use this option while others connect to the same servers as Cluster clients. The two
   * groups would use different Redis keys, and could hold the same lease at once.
   */
  readonly hashTag?: boolean
  /**
   * The number of replicas that must acknowledge each acquisition and renewal (WAIT). This reduces, but does not
   * remove, the risk that a failover loses a lease. Default 0; at most 10.
   *
   * A request fails if the replicas do not acknowledge it within a sixteenth of the TTL, or 1 s if that is shorter.
   */
  readonly waitReplicas?: number
  /**
   * The database that stores the leases, whatever the client has selected. It must be the same in every process, and
   * 0 on a Cluster. Default: the database that the client was created with. A client that has called `select()` for
   * another database needs this option.
   */
  readonly database?: number
  /**
   * Time limit in ms for opening a connection, including TLS, fetching credentials and logging in. If it is set, the
   * first call waits that long for the server. Default 2,000; from 100 to 60,000.
   */
  readonly connectTimeoutMs?: number
  /**
   * Returns the key that redlock, redis-semaphore or redis-py sets for the same lock, or `undefined` if there is none.
   * A lease then also holds that key, and so excludes those libraries. Return the full name, including any `keyPrefix`,
   * and **use the same mapping in every process**. `semaphore()` and `readWrite()` refuse a mapped key.
   *
   * Always return the same result for the same arguments. In a URL, write `plain-key=locks:{key}` or
   * `plain-key={namespace}:{key}`. If either of the two Redis keys is lost, the lease is lost. These limits also apply:
   *
   * - The store must use the same database as the other library, and the CLI needs the mapping too.
   * - The other library ignores the restart grace period, so after a restart it can take a key whose holder is still
   *   working.
   * - The other library does not join holdfast's queue of waiters. If a key is always busy, the callers of one library
   *   may never get it.
   * - If the other library uses several servers, build a quorum of exactly those servers. Limit redlock's `retryCount`,
   *   because the votes that it keeps while it retries can prevent anyone from getting a majority.
   * - If a process without this option detaches a lease, `adopt()` in a process that has it fails, and ends the lease.
   * - `inspect()` shows a key that the other library holds, but `list()` does so only while a holdfast caller waits.
   * - `revoke()` needs `force` for such a key, and cannot notify its holder, which may go on working.
   *
   * Remove the option once no process uses the other library any more.
   */
  readonly plainKey?: ((key: string, namespace: string) => string | undefined) | undefined
  /** Clock and randomness. Default: the system's. */
  readonly environment?: Environment
}

const MAX_REPLICAS = 10
const MAX_DATABASE = 2 ** 31 - 1
export const CONNECT_TIMEOUT_MS = { default: 2_000, min: 100, max: 60_000 }

const RULES = {
  prefix: { default: 'holdfast', check: (_name, value) => checkPrefix(value) },
  maxTtlMs: { default: MAX_TTL_MS.default, check: duration(MAX_TTL_MS.min, MAX_TTL_MS.max) },
  trustRestart: OFF_BY_DEFAULT,
  allowEviction: OFF_BY_DEFAULT,
  serverChecks: { default: true, check: check.boolean },
  hashTag: OFF_BY_DEFAULT,
  waitReplicas: { default: 0, check: integer(0, MAX_REPLICAS) },
  database: { check: integer(0, MAX_DATABASE) },
  connectTimeoutMs: {
    default: CONNECT_TIMEOUT_MS.default,
    check: duration(CONNECT_TIMEOUT_MS.min, CONNECT_TIMEOUT_MS.max),
  },
  plainKey: { check: check.callable },
  environment: { default: systemEnvironment },
} satisfies OptionTable<RedisOptions>

export interface Settings extends Resolved<RedisOptions, typeof RULES> {
  readonly connectTuning: ConnectTuning
  readonly ttlLimits: TtlLimits
  readonly warnings: StoreWarnings
  /** The client's `keyPrefix`, unless the application has chosen a `prefix`. */
  readonly ignoredKeyPrefix?: string
  /** Set once the client and the server have passed the `FirstLeaseChecks`. A Cluster's buckets share it. */
  isAdmitted: boolean
  /** Set by a Cluster when a quorum probes it, which the quorum does before it asks for a vote. */
  isClusterInQuorum?: boolean
}

export const validateOptions = (options: AllowUndefined<RedisOptions>): Settings => ({
  ...applyTable('redisStore', options, RULES),
  connectTuning: connectTuning(options.connectTimeoutMs),
  ttlLimits: ttlLimits(options.maxTtlMs),
  warnings: new StoreWarnings(),
  isAdmitted: false,
})

function checkPrefix(prefix: unknown): void {
  const expected =
    'prefix must be well-formed text of 1 to 64 bytes without braces, control characters, :lease: and :line:'
  if (typeof prefix !== 'string') throw new TypeError(`${expected}, but got ${String(prefix)}`)
  const bytes = Buffer.byteLength(prefix)
  if (bytes < 1 || bytes > 64 || !prefix.isWellFormed() || /[{}\p{Cc}]|:(?:lease|line)(?:$|:)/u.test(prefix)) {
    throw new RangeError(`${expected}, but got ${JSON.stringify(prefix)}`)
  }
}

export const createTraits = (settings: Pick<Settings, 'ttlLimits'>): StoreTraits => ({
  ...EXPIRING_TRAITS,
  fencing: 'volatile',
  ttlMinMs: 50,
  ...settings.ttlLimits,
})

/** The capabilities of a Redis store with default options. */
export const redisTraits: StoreTraits = createTraits({ ttlLimits: ttlLimits() })
