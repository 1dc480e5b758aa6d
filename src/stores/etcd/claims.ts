import type { Clock, Environment, Random } from '../../runtime/environment.js'
import type { Cancellation, ClaimRef } from '../../store.js'
import { Batches } from './batcher.js'
import type { Client } from './client/client.js'
import { isLeaseNotFound } from './client/errors.js'
import type { Entry, Range } from './client/messages.js'
import { Watches } from './client/watches.js'
import { Fences } from './fences.js'
import type { KeySpace } from './keys.js'
import { type EtcdLease, LeasePool } from './lease-pool.js'

/** The number of tracked claims at which abandoned ones are first swept. */
const SWEEP_THRESHOLD = 1_024

/** Tracks this client's claims and holds the services that acquire, renew and release share. */
export class ClaimRegistry {
  readonly client: Client
  readonly batches: Batches
  readonly clock: Clock
  readonly space: KeySpace
  readonly leasePool: LeasePool
  readonly fences: Fences
  readonly watches: Watches
  readonly names: EntryNames
  readonly #states = new Map<string, ClaimState>()
  #sweepAt = SWEEP_THRESHOLD

  constructor(client: Client, environment: Environment, space: KeySpace) {
    const { clock, random } = environment
    this.client = client
    this.clock = clock
    this.space = space
    this.batches = new Batches(client, () => this.#states.size)
    this.leasePool = new LeasePool(client, this.batches, clock)
    this.fences = new Fences(client, clock)
    this.watches = new Watches(client, environment)
    this.names = new EntryNames(random)
  }

  get(ref: ClaimRef): ClaimState | undefined {
    return this.#states.get(claimId(ref))
  }

  getOrCreate(ref: ClaimRef): ClaimState {
    const id = claimId(ref)
    let state = this.#states.get(id)
    if (!state) {
      this.#sweep()
      state = new ClaimState(this.watches, this.names)
      this.#states.set(id, state)
    }
    state.usedAt = this.clock.now()
    return state
  }

  /** Drops a claim that has no entry and will not create one. Recycles its etcd lease if that is safe. */
  forget(ref: ClaimRef, state: ClaimState): void {
    state.unwatch()
    // Concurrent releases must not pool the etcd lease twice, or two claims would share it.
    if (this.get(ref) !== state) return
    if (!state.hasUnconfirmedWrites && state.etcdLease) this.leasePool.recycle(state.etcdLease)
    this.#drop(claimId(ref), state)
  }

  /** Drops a lost claim, unless it has unconfirmed writes: `release` must then still revoke its etcd leases. */
  forgetLost(ref: ClaimRef): void {
    const state = this.get(ref)
    if (state && !state.hasUnconfirmedWrites) this.#drop(claimId(ref), state)
  }

  #drop(id: string, state: ClaimState): void {
    if (this.#states.delete(id)) this.names.recycle(state.name)
  }

  /** Revokes all of a claim's etcd leases, so that the server rejects any delayed write for it. */
  async revokeEtcdLeases(state: ClaimState, signal: Cancellation): Promise<void> {
    // A revocation can be delayed too, and would then end the next claim that reused the etcd lease.
    state.hadIndeterminateWrite = true
    const { etcdLease, replacedLeaseIds } = state
    const ids = etcdLease ? [etcdLease.id, ...replacedLeaseIds] : replacedLeaseIds
    await Promise.all(ids.map((id) => this.revokeEtcdLease(id, signal)))
  }

  /** Revokes an etcd lease, deleting its keys. Succeeds if the lease has already expired. */
  async revokeEtcdLease(id: bigint, signal: Cancellation): Promise<void> {
    await this.leasePool.revoke(id, signal).catch((error) => {
      if (!isLeaseNotFound(error)) throw error
    })
  }

  /** Drops claims that have been unused for twice their TTL plus a minute. */
  #sweep(): void {
    if (this.#states.size < this.#sweepAt) return
    const now = this.clock.now()
    for (const [id, state] of this.#states)
      if (now - state.usedAt > 2_000 * (state.etcdLease?.seconds ?? 0) + 60_000) this.#drop(id, state)
    this.#sweepAt = Math.max(SWEEP_THRESHOLD, this.#states.size * 2)
  }
}

const claimId = ({ key, owner }: ClaimRef): string => JSON.stringify([key.namespace, key.name, owner])

/** Identifies a waiter's entry by the revisions at which it was created and last modified. */
export interface QueueEntry extends Pick<Entry, 'created' | 'modified'> {
  /** The entry that was last seen directly ahead. None can come between the two, because a new entry is the newest. */
  readonly predecessor?: Pick<Entry, 'key' | 'created'>
}

/** Identifies one version of an entry, and therefore its owner. */
export type OwnEntry = Pick<Entry, 'key' | 'modified'>

/** What a write of the key's record is conditional on. */
export interface RecordBasis {
  /** The fencing token that `holder` was checked against. */
  readonly fence: bigint
  readonly holder: OwnEntry
  /** Both are 0 if there is no record. */
  readonly previous: Pick<Entry, 'modified' | 'lease'>
}

/** The client-side state of one claim, queued or held. */
export class ClaimState {
  /** The name to use when the claim next creates an entry. */
  name: EntryName
  /** The claim's current entry, queued or held. */
  entry: OwnEntry | null = null
  /** The etcd lease that the entry is attached to. Stays `null` if another client was granted it. */
  etcdLease: EtcdLease | null = null
  /** IDs of replaced etcd leases, which a request with an unknown outcome may still use. */
  readonly replacedLeaseIds: bigint[] = []
  /** The number of write requests in flight. */
  pendingWrites = 0
  /** Whether a write request ended with an unknown outcome. */
  hadIndeterminateWrite = false
  /** Set when the claim has joined the wait queue. */
  queueEntry: QueueEntry | null = null
  isHeld = false
  /** The revision of the latest response about this claim. Watches start after it. */
  revision = 0n
  usedAt = 0
  /** From the holder's latest read or write of the record. */
  recordBasis: RecordBasis | undefined
  readonly #watches: Watches
  readonly #listeners = new Set<() => void>()
  #watch: { readonly key: string; readonly stop: () => void } | null = null
  #hasMissedEvent = false

  constructor(watches: Watches, names: EntryNames) {
    this.#watches = watches
    this.name = names.take()
  }

  /** Whether a write for this claim may yet be applied, or may have been applied unnoticed. */
  get hasUnconfirmedWrites(): boolean {
    return this.hadIndeterminateWrite || this.pendingWrites > 0
  }

  /** Watches `range` for changes after `revision`, replacing the previous watch. */
  watch(range: Range, deletesOnly: boolean): void {
    if (this.#watch?.key === range.key) return
    this.unwatch()
    const onChange = (hasEnded: boolean) => {
      if (hasEnded) this.#watch = null
      this.#hasMissedEvent = this.#listeners.size === 0
      for (const listener of [...this.#listeners]) listener()
    }
    const stop = deletesOnly
      ? this.#watches.watchDeletion(range, this.revision, onChange)
      : this.#watches.watch({ range, startRevision: this.revision + 1n, deletesOnly, onChange })
    this.#watch = { key: range.key, stop }
  }

  unwatch(): void {
    this.#watch?.stop()
    this.#watch = null
  }

  /** Adds a listener and returns a function that removes it. A missed notification is delivered immediately. */
  subscribe(listener: () => void): () => void {
    this.#listeners.add(listener)
    if (this.#hasMissedEvent) queueMicrotask(() => this.#listeners.has(listener) && listener())
    this.#hasMissedEvent = false
    return () => {
      this.#listeners.delete(listener)
      if (this.#listeners.size === 0 && this.isHeld) this.unwatch()
    }
  }

  /** Watches for revocation or deletion of the claim's own entry. */
  watchOwnEntry(): void {
    if (this.entry) this.watch({ key: this.entry.key }, false)
  }

  recordRenewal(revision: bigint, now: number): void {
    this.revision = revision
    this.usedAt = now
    if (this.#listeners.size > 0) this.watchOwnEntry()
  }
}

/** The number of name prefixes. Each client picks one at random, so collisions are uncommon. */
const NAME_PREFIXES = 256

/**
 * Allocates entry names, the last segment of an entry's key. Names are reused, also across clients, because etcd
 * indexes every deleted key until compaction and scans them all on each range read. Safety does not depend on unique
 * names: an entry is identified by its revisions, and is only created if its key is absent.
 */
class EntryNames {
  readonly #random: Random
  readonly #free: number[] = []
  #prefix: number
  #next = 0

  constructor(random: Random) {
    this.#random = random
    this.#prefix = this.#randomPrefix()
  }

  take(): EntryName {
    return this.#format(this.#free.pop() ?? this.#next++)
  }

  recycle({ number }: EntryName): void {
    this.#free.push(number)
  }

  /** Returns a replacement for a name that another client is using. */
  replace({ number, text }: EntryName): EntryName {
    if (this.#format(number).text === text) this.#prefix = this.#randomPrefix()
    return this.#format(number)
  }

  #format(number: number): EntryName {
    return { number, text: `${this.#prefix}-${number}` }
  }

  #randomPrefix(): number {
    return Math.floor(this.#random.next() * NAME_PREFIXES)
  }
}

export interface EntryName {
  /** Unique among this client's active claims. */
  readonly number: number
  readonly text: string
}
