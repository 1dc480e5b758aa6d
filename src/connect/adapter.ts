import type { Store } from '../store.js'
import { type Address, formatAddress } from '../util/address.js'
import type { Parameter } from './parameters.js'

export interface OpenOptions {
  readonly trustRestart: boolean
  /** Set on the standby thread, which only renews the leases that another connection of this process has acquired. */
  readonly onlyRenews?: boolean
}

export interface QuorumMember {
  /** Identifies the server, ignoring the database, user and prefix, so that no server gets two votes. */
  readonly serverId: string
  /** The server's name in messages. */
  readonly name: string
}

export interface Migration {
  /** The role that the URL logs in as, if it names one. */
  readonly role: string | undefined
  /** Returns the SQL that creates every table and grants it to `roles`. */
  statements(roles: readonly string[]): string[]
}

/** A setting outside the URL, of which each thread has its own copy. See `thread-common/inherited.ts`. */
export interface InheritedSetting<Copy = unknown> {
  readonly id: string
  /** Returns values that change whenever the setting does, or none while it is unused. It runs for every lease. */
  parts(): readonly unknown[]
  /** Returns the application's setting, in a form that a message can carry. */
  copy(): Copy
  /** Applies it on the thread. */
  adopt(copy: Copy): void
}

/** Opens one kind of store from a URL. `Description` is its parsed URL. Register adapters in `store-url.ts`. */
export interface StoreAdapter<Description> {
  /** The parser for each URL scheme. Parsers throw input errors that never contain a password. */
  readonly schemes: Readonly<Record<string, (url: string) => Description>>
  /** The URL parameters, by the name of the store option that each one sets. */
  readonly parameters?: Readonly<Record<string, Parameter<unknown>>>
  /** Matches URLs that end with a name, in which a trailing space or comma is significant. */
  readonly endsWithName?: RegExp
  /** Whether the store has a restart grace period, which `--trust-restart` skips. */
  readonly restartGrace: boolean
  /** Whether `revoke` requires `--force`. */
  forceRevokeOnly?(description: Description): boolean
  /** Whether `open` loads a third-party driver, which may write to the console. */
  readonly usesDriver?: boolean
  /** The cost of raising the `max-ttl` URL parameter, and a sample value. Absent if there is no such parameter. */
  readonly maxTtl?: { readonly example: string; readonly caveat: string }
  /** How long a dead client's session can last on a server with default settings, if the TTL does not limit it. */
  readonly longestSessionMs?: number
  /** Returns the lease file of a store that has no server. */
  filePath?(description: Description): string
  /** What `doctor` says about `--namespace`, if the server has namespaces of its own. */
  readonly namespaceNote?: string
  /** Builds an equivalent URL. If `mask` is given, it replaces the credentials. */
  format(description: Description, mask?: string): string
  /** Returns the store's location for messages and JSON output, without credentials. */
  describe(description: Description): string
  /** Says which leases the URL selects, if the server can hold several kinds that do not exclude each other. */
  describeLockKind?(description: Description): string
  /** For `holdfast schema`. Absent if an administrator has no tables to create. */
  migration?(description: Description): Promise<Migration>
  /** Returns the settings outside the URL that `open` and its connections depend on. */
  inheritedSettings?(description: Description): readonly InheritedSetting[]
  /** Creates the store. Import its implementation dynamically, so that other stores do not pay for loading it. */
  open(description: Description, options: OpenOptions): Promise<Store>
  /** @throws InputError if this kind of store cannot be a quorum member. */
  quorumMember(description: Description): QuorumMember
}

/** The `maxTtl` advice for stores whose restart grace period depends on `max-ttl`. */
export const RESTART_GRACE_MAX_TTL = {
  example: '5m',
  caveat: 'all clients must use the same value, and the restart grace period grows to match',
}

/** Builds a server ID that does not depend on the order or letter case of the hosts. */
export function serverId(kind: string, endpoints: readonly Address[], master = ''): string {
  const hosts = endpoints.map((endpoint) => formatAddress(endpoint).toLowerCase()).sort()
  return [kind, hosts.join(','), master].join(' ')
}
