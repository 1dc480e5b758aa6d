/** What the swarm draws for each URL parameter and option, or why it draws nothing. A test keeps the lists complete. */
import { ADAPTERS } from '../../../src/connect/store-url.js'
import type { StoreTraits } from '../../../src/store.js'
import { errorMessage } from '../../../src/util/error-message.js'
import type { SeededRandom } from '../../../src/verification/simulation/random.js'
import type { FaultName, LaunchKind } from '../../torture/names.js'

/** A function returns the values that are valid in a round. A string says why no value is drawn by this table. */
export type Choices<Context> = Readonly<Record<string, string | ((context: Context) => readonly unknown[])>>

export interface StoreContext {
  readonly kind: LaunchKind
  readonly round: number
  readonly ttlMs: number
  readonly latencyMs: number
  /** Whether the launcher's URL already waits for a replica. */
  readonly isSynchronous: boolean
  readonly fault: FaultName | undefined
  /** Whether the round's fault kills, replaces or redirects a server. */
  readonly losesServer: boolean
}

export interface LeaseContext {
  readonly kind: LaunchKind
  readonly ttlMs: number
  readonly maxTtlMs: number
  readonly latencyMs: number
  readonly maxConnections?: number | undefined
  readonly traits: StoreTraits
}

const excluded = (reason: string, names: string) => Object.fromEntries(names.split(/\s+/).map((name) => [name, reason]))
const when = (condition: boolean, ...values: unknown[]) => (condition ? values : [])
const hasSessionLocks = (kind: LaunchKind) => kind === 'postgres' || kind === 'mysql'

const NO_TLS = 'the launched servers use neither TLS nor passwords, which affect only the opening of a connection'
const ADDRESS = 'the launcher sets the address'
const CLOCK = 'real servers need the real clock'

/** By the name in the URL. */
export const PARAMETERS: Choices<StoreContext> = {
  prefix: ({ round }) => [`swarm${round}`, 'a:b/é'],
  'allow-eviction': () => ['yes'],
  // The promoted replica of a Cluster master with only one has none that could acknowledge.
  'wait-replicas': ({ kind, isSynchronous, losesServer }) => {
    if (isSynchronous) return []
    return kind === 'sentinel' ? [1, ...when(!losesServer, 2)] : when(kind === 'cluster' && !losesServer, 1)
  },
  'connect-timeout': () => ['1500ms', '20s'],
  // These two give up exclusion across a restart.
  'trust-restart': ({ losesServer }) => when(!losesServer, 'yes'),
  'server-checks': ({ losesServer }) => when(!losesServer, 'no'),
  'hash-tag': () => ['yes'],
  'plain-key': () => ['locks:{namespace}:{key}', '{{key}}:{namespace}'],
  family: () => [0, 4],
  database: ({ kind }) => when(!kind.endsWith('cluster'), 1, 15),
  fencing: ({ kind }) => when(hasSessionLocks(kind), 'none'),
  'max-connections': (context) =>
    (context.kind === 'mysql' ? [2, 4, 20] : context.kind === 'postgres' ? [] : [1, 2, 8]).filter(
      (maxConnections) => callTimeoutsOf({ ...context, maxConnections }).length > 0,
    ),
  location: () => ['swarm'],
  pooler: ({ kind }) => when(hasSessionLocks(kind), 'session'),
  // The open transaction locks a row in the default schema.
  'holdfast-schema': ({ round, fault }) => when(fault !== 'open-transaction', `swarm_${round}`),
  'holdfast-prepare': ({ kind }) => when(kind === 'postgres-table', 'yes'),
  application_name: () => ['swarm'],
  statement_timeout: () => [1_000, 30_000],
  lock_timeout: () => [500, 30_000],
  idle_in_transaction_session_timeout: () => [1_000],
  compress: () => ['true'],
  'max-session-bytes': () => [200_000],
  // Kubernetes and DynamoDB wait this long for a dead holder, which the launchers allow for up to the default.
  'max-clock-skew': () => ['200ms', '500ms'],
  'prune-plain-names': () => ['yes'],
  'holdfast-collection': ({ round }) => [`swarm_${round}`],
  'ttl-attribute': () => ['expiresAt'],
  ...excluded("it must match the launcher's table", 'partition-key sort-key'),
  'max-ttl': 'drawn with the servers, because all their clients must agree on it',
  locks: 'drawn with the deployment',
  ...excluded(ADDRESS, 'socket host port server kubeconfig context region endpoint'),
  ...excluded(
    NO_TLS,
    `tls ca cert key tls-verify tls-server-name sentinel-user sentinel-password-file token-file ssl sslmode sslrootcert
    sslcert sslkey sslnegotiation uselibpqcompat channel_binding ssl-ca ssl-cert ssl-key server-public-key
    allow-public-key-retrieval enableCleartextPlugin`,
  ),
  ...excluded('only the driver reads it', 'fallback_application_name options client_encoding'),
}

export const QUORUM_OPTIONS: Choices<StoreContext> = {
  fencing: () => ['none'],
  memberTimeoutMs: ({ ttlMs }) => [Math.floor(ttlMs / 10), Math.floor(ttlMs / 5)],
  allowFewer: () => [true],
  allowLocalMembers: 'a URL cannot name a local member',
  environment: CLOCK,
}

/** The options of stores that no entry of an adapter's table sets, each with its URL parameter or a reason. */
export const OTHER_STORE_OPTIONS: Readonly<Record<string, string | { readonly parameter: string }>> = {
  database: { parameter: 'database' },
  sessionTimeoutMs: { parameter: 'max-ttl' },
  environment: CLOCK,
  ...excluded(ADDRESS, 'path endpoints servers table kubernetesNamespace kubeConfig'),
  ...excluded(NO_TLS, 'tls auth'),
}

/** The options of `createLeases()`. */
export const LEASES_OPTIONS: Choices<LeaseContext> = {
  renewEveryMs: ({ ttlMs }) => [10, 5, 2.5].map((share) => Math.floor(ttlMs / share)),
  callTimeoutMs: callTimeoutsOf,
  driftRatio: () => [0.001, 0.1],
  marginMs: () => [0, 50],
  lockDelayMs: ({ traits, ttlMs, maxTtlMs }) => [100, 500].filter((ms) => traits.lockDelay && ttlMs + ms <= maxTtlMs),
  // JSON has no big integers.
  fenceFloor: ({ traits }) => when(traits.fenceFloor, '1000', `${2n ** 53n + 1n}`),
  fenceScope: () => ['swarm'],
  waitForStore: () => [true],
  reentrant: () => [true],
  allowUnusualNames: () => [true],
  maxRunningJobs: () => [1, 2],
  ttlMs: 'drawn first, because the other times depend on it',
  ...excluded('the harness sets it', 'namespace label observe onWarning'),
  environment: CLOCK,
}

/** The options of single acquisitions. The workloads use each drawn one in some of their calls. */
export const CALL_OPTIONS: Choices<LeaseContext> = {
  waitMs: ({ ttlMs }) => [0, Math.floor(ttlMs / 6), ttlMs],
  // The signal aborts after this time.
  signal: ({ ttlMs, latencyMs }) => [latencyMs, Math.floor(ttlMs / 6), ttlMs],
  ttlMs: ({ ttlMs, traits }) => when(0.9 * ttlMs >= traits.ttlMinMs, 0.9 * ttlMs),
  heartbeat: () => [false],
  minHoldMs: ({ traits }) => when(traits.lockDelay, 100, 400),
  maxHoldMs: ({ ttlMs }) => [150, ttlMs],
  life: ({ traits }) => when(traits.detachable, 'outlives-process'),
  label: 'drawn as a way in which labels change',
}

/** What the proxy, the server and the client add to a round trip when they share a core. */
const HANDLING_MS = 10

type Distance = Pick<LeaseContext, 'kind' | 'latencyMs' | 'maxConnections'>

/**
 * The round trips that the TTL guide asks a call timeout to cover. A shorter one promises no progress. For the MySQL
 * table's default pool, this is stricter than the guide.
 */
function roundTripsOf({ kind, maxConnections = Infinity }: Distance): number {
  if (kind.endsWith('-table') && maxConnections <= 2) return 24
  return /postgres|mysql/.test(kind) ? 12 : 8
}

export const fitsTimeout = (distance: Distance, callTimeoutMs: number): boolean =>
  roundTripsOf(distance) * (distance.latencyMs + HANDLING_MS) <= callTimeoutMs

export function callTimeoutsOf({ ttlMs, ...distance }: Distance & { readonly ttlMs: number }): number[] {
  return [10, 4, 3].map((share) => Math.floor(ttlMs / share)).filter((ms) => fitsTimeout(distance, ms))
}

/** Returns the parameters that the product accepts in a URL of this kind. Its parser lists them for an unknown one. */
export function parametersOf(url: string): string[] {
  const scheme = url.slice(0, url.indexOf(':'))
  const adapter = Object.values(ADAPTERS).find(({ schemes }) => scheme in schemes)
  const names = Object.values(adapter?.parameters ?? {}).map(({ name }) => name)
  try {
    adapter?.schemes[scheme]?.(withParameters(url, { unknown: 1 }))
  } catch (error) {
    names.push(...(/\(valid parameters: ([^)]+)\)/.exec(errorMessage(error))?.[1]?.split(', ') ?? []))
  }
  return [...new Set(names)]
}

export function withParameters(url: string, parameters: Readonly<Record<string, unknown>>): string {
  const pairs = Object.entries(parameters).map(([name, value]) => `${name}=${encodeURIComponent(`${value}`)}`)
  return pairs.length === 0 ? url : `${url}${url.includes('?') ? '&' : '?'}${pairs.join('&')}`
}

export const pick = <T>(random: SeededRandom, items: readonly T[]): T => items[random.below(items.length)] as T

/** Each name has its own generator, so that a new option does not change what a seed draws for the others. */
export function draw<Context>(
  random: SeededRandom,
  names: readonly string[],
  choices: Choices<Context>,
  context: Context,
): Record<string, unknown> {
  // Some rounds stay near the defaults, and others change nearly everything.
  const chance = pick(random.fork('density'), [0.2, 0.45, 0.7])
  const drawn = names.flatMap((name) => {
    const [choice, own] = [choices[name], random.fork(name)]
    const values = typeof choice === 'function' ? choice(context) : []
    return values.length > 0 && own.chance(chance) ? [[name, pick(own, values)]] : []
  })
  return Object.fromEntries(drawn)
}
