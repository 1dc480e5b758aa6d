/** What the faults between servers need to know about a deployment. */
import type { Key } from '../../../src/store.js'
import type { CheckName } from '../history.js'
import type { Network, Peer } from '../servers/network.js'

export interface ReplicaGroup {
  readonly primary: Peer
  readonly replicas: readonly Peer[]
}

export interface Isolation {
  /** The primary, and the other servers that are cut off with it. */
  readonly minority: readonly Peer[]
  /** Resolves when the other side has a new primary. */
  replace(): Promise<unknown>
}

export interface Replication {
  readonly network: Network
  /** How many replicas must acknowledge a write. */
  readonly acknowledgements: number
  /** The checks that the store's documentation does not promise when its primary is isolated. */
  readonly waives: readonly CheckName[]
  /** If `exclusion` is waived: how long after a promotion two leases may still be valid. Default: without limit. */
  readonly overlapMs?: number
  /** Whether the tokens of a new primary must exceed those that the old one goes on granting. */
  readonly hasHigherTokens?: boolean
  /** How long a new primary may withhold keys, to protect earlier holders. */
  readonly graceMs: number
  /** Resolves when every replica is up to date. */
  prepare(): Promise<unknown>
  /** How long the clients may take to notice the settings that `prepare()` has changed. */
  readonly noticeMs?: number
  groups(): Promise<readonly ReplicaGroup[]>
  /** Chooses the servers that are cut off together with `worker`, which holds `key`. */
  isolate(key: Key, worker: number): Promise<Isolation>
  /** Does what an operator must do before the network heals. */
  restore?(): Promise<unknown>
}

/** Asks a launcher to put its servers behind relays. */
export interface Relayed {
  readonly network: Network
  /** Selects the settings with which a primary waits for a replica. Consensus stores always do. */
  readonly isSynchronous: boolean
}
