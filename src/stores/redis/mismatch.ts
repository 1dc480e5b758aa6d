/**
 * Detects clients that use the same prefix with other settings. Each client that takes leases leaves its settings in
 * an expiring key. Failures of these commands are ignored, and only a lease that `LayoutGate` refuses waits for them.
 */
import type { Finding, Key } from '../../store.js'
import { forAudience, optionMs, optionName } from '../../util/message-style.js'
import { hasSeveralLayouts } from '../../util/open-layouts.js'
import type { LayoutConflict } from '../shared/layout-gate.js'
import type { Roster, RosterKeeper, SeenServer } from '../shared/roster.js'
import {
  type ClientEntry,
  currentNamespaces,
  decodeEntries,
  encodeUpdate,
  isCurrent,
  lifetimeMs,
  MAX_NAMESPACES,
} from './client-record.js'
import type { Connection } from './connection.js'
import { replyToText } from './errors.js'
import { KeySpace, SINGLE_TAG } from './keys.js'
import type { ScriptName } from './lua/scripts.js'
import type { Settings } from './options.js'

/** A reading is written back only while it is this new. An older one could overwrite another client's entry. */
const FRESH_MS = 1_000

/** A Cluster keeps the record in one bucket, whichever node a lease is on. */
export interface ClusterPlacement {
  readonly tag: string
  connect(): Promise<Connection>
}

interface Reading {
  /** `null` if the key cannot be read or contains foreign data. */
  readonly entries: readonly ClientEntry[] | null
  /** The fence counter of the other `hashTag` layout, which is the time of its latest grant in µs. */
  readonly otherCounter: number
  readonly receivedAt: number
}

export class MismatchCheck implements RosterKeeper {
  ownServer: SeenServer | null = null
  rosters: readonly Roster[] = []
  ownRoster: (() => Roster) | undefined
  findings: readonly Finding[] = []
  /** The namespace of the latest acquire request, or else of the first read. Other namespaces cause no warning. */
  namespace: string | undefined
  #mapped: ClientEntry['mapped']
  readonly #location: string
  readonly #settings: Settings
  readonly #cluster: ClusterPlacement | undefined
  readonly #key: string
  readonly #otherCounterKey: string | null
  #reading: Reading | undefined
  /** The latest reading with entries. A failed read must not end a conflict. */
  #known: Reading | undefined
  #nextUpdateAt = Number.NEGATIVE_INFINITY
  #clockOffsetMs = 0
  /** The namespaces in which this client has asked for leases. */
  readonly #namespaces = new Set<string>()

  constructor(location: string, settings: Settings, cluster?: ClusterPlacement) {
    const { prefix, hashTag } = settings
    this.#location = location
    this.#settings = settings
    this.#cluster = cluster
    this.#key = new KeySpace(prefix, cluster?.tag).clients
    this.#otherCounterKey = cluster ? null : new KeySpace(prefix, hashTag ? undefined : SINGLE_TAG).counter.value
  }

  /** Sends the reads, so that they can share a round trip with the server's inspection. Never rejects. */
  async read(connection: Connection): Promise<Reading> {
    const get = async (key: string): Promise<string | null> => {
      const reply = await connection.request(['GET', key], this.#settings.connectTimeoutMs)
      return reply === null ? null : replyToText(reply)
    }
    const [entries, counter] = await Promise.all([
      get(this.#key).then(decodeEntries, () => null),
      this.#otherCounterKey && get(this.#otherCounterKey).catch(() => null),
    ])
    return { entries, otherCounter: Number(counter), receivedAt: this.#settings.environment.clock.now() }
  }

  /** Updates `findings` and warns. The connection's server must have been inspected. */
  evaluate(reading: Reading, connection: Connection): void {
    const now = this.#serverTime(connection)
    const { runId, startedAtMs, serverTimeMs } = connection.server
    if (runId !== null && !this.#cluster)
      this.ownServer = { id: runId, location: this.#location, startedAt: startedAtMs, seenAt: Math.floor(serverTimeMs) }
    const entries = reading.entries?.filter((entry) => isCurrent(entry, now)) ?? []
    this.#reading = reading
    if (reading.entries) this.#known = reading
    this.#clockOffsetMs = connection.clockOffsetUs / 1000
    this.rosters = entries.flatMap(({ quorum }) => quorum ?? [])
    const own = this.#ownEntry(now)
    const ofOtherLayout = entries.filter(({ hashTag }) => hashTag !== own.hashTag)
    const isOtherLayoutUsed =
      ofOtherLayout.length > 0
        ? ofOtherLayout.some((entry) => this.#mayShareNamespace(entry, now))
        : isCurrent({ writtenAt: reading.otherCounter / 1000, maxTtlMs: own.maxTtlMs }, now)
    // Only the restart grace period depends on the other clients' maximum TTL.
    const otherTtl = entries.find(
      ({ maxTtlMs, hasGracePeriod }) => maxTtlMs !== own.maxTtlMs && (hasGracePeriod || own.hasGracePeriod),
    )
    this.findings = [
      ...(isOtherLayoutUsed ? [this.#report('hashTag', describeUse(describeHashTag(own)))] : []),
      ...(otherTtl ? [this.#report('maxTtlMs', describeTtls(own, otherTtl))] : []),
    ]
  }

  /** Reads and evaluates the record. Never rejects. */
  async refresh(connection?: Connection): Promise<Connection | null> {
    const target = this.#cluster ? await this.#cluster.connect().catch(() => null) : connection
    if (target) this.evaluate(await this.read(target), target)
    return target ?? null
  }

  /** Called for each script that is sent. Keeps this client's entry current while it takes or holds leases. */
  onScript(script: ScriptName, connection: Connection): void {
    if (script !== 'acquire' && script !== 'renew' && script !== 'adopt') return
    const now = this.#settings.environment.clock.now()
    if (now < this.#nextUpdateAt) return
    this.#nextUpdateAt = now + lifetimeMs(this.#settings) / 2
    if (!this.#cluster && this.#isFresh) this.#write(connection)
    else void this.refresh(connection).then((target) => target && this.#write(target))
  }

  /** Publishes a new namespace with the next request. */
  onLease(namespace: string): void {
    if (this.#cluster || this.#namespaces.has(namespace) || this.#namespaces.size >= MAX_NAMESPACES) return
    this.#namespaces.add(namespace)
    this.#nextUpdateAt = Number.NEGATIVE_INFINITY
  }

  /** Whether the store is neither a Cluster nor a member of a quorum. */
  get isSingleServer(): boolean {
    return !this.#cluster && !this.ownRoster
  }

  get hasOutdatedConflict(): boolean {
    return !this.#isFresh && this.conflicts().length > 0
  }

  conflicts(): readonly LayoutConflict[] {
    const readAt = (this.#known?.receivedAt ?? 0) + this.#clockOffsetMs
    const own = this.#ownEntry(readAt)
    return (this.#known?.entries ?? []).flatMap((entry) => {
      const difference = entry.hashTag === own.hashTag ? describeMembership(own, entry) : describeHashTag(own)
      if (!difference) return []
      return currentNamespaces(entry, readAt).map(([namespace, writtenAt]) => ({
        namespace,
        difference: `on ${this.#location} ${difference}`,
        endsAt: writtenAt + lifetimeMs(entry) - this.#clockOffsetMs,
      }))
    })
  }

  get #isFresh(): boolean {
    return this.#reading !== undefined && this.#settings.environment.clock.now() - this.#reading.receivedAt < FRESH_MS
  }

  #mayShareNamespace(entry: ClientEntry, now: number): boolean {
    const isOwn = (name: string) => name === this.namespace || this.#namespaces.has(name)
    return !entry.namespaces || currentNamespaces(entry, now).some(([name]) => isOwn(name))
  }

  /** Publishes the first mapped key with the next acquire request. */
  onMapped({ namespace, name }: Key, plainKey: string): void {
    if (this.#mapped) return
    this.#mapped = { namespace, name, plainKey }
    this.#nextUpdateAt = Number.NEGATIVE_INFINITY
  }

  #compareMapping({ mapped }: ClientEntry): void {
    if (!mapped || mapped.namespace !== this.namespace) return
    let own: string | undefined
    try {
      own = this.#settings.plainKey?.(mapped.name, mapped.namespace)
    } catch {
      // This client cannot acquire that key at all.
      return
    }
    if (own === mapped.plainKey) return
    this.#report(
      'mapping',
      `another client recently mapped ${JSON.stringify(mapped.name)} to the plain key ` +
        `${JSON.stringify(mapped.plainKey)}, but this one does not, ` +
        'so the key can have two holders while another lock library is in use',
    )
  }

  #write(connection: Connection): void {
    const entries = this.#reading?.entries
    if (!entries) return
    const now = this.#serverTime(connection)
    const own = this.#ownEntry(now)
    for (const entry of entries.filter((each) => isCurrent(each, now))) {
      this.#compareMapping(entry)
      // At its first reading, a store does not know yet whether it is a member of a quorum.
      const difference = this.#mayShareNamespace(entry, now) && describeMembership(own, entry)
      if (difference) this.#report('quorum', describeUse(difference))
    }
    const update = encodeUpdate(own, entries)
    connection.request(['SET', this.#key, ...update], this.#settings.connectTimeoutMs).catch(() => {})
  }

  #ownEntry(writtenAt: number): ClientEntry {
    const { maxTtlMs, hashTag, trustRestart, serverChecks } = this.#settings
    const names = [...this.#namespaces].filter((name) => !hasSeveralLayouts(name))
    const isExempt = names.length === 0 && this.#namespaces.size > 0
    return {
      writtenAt,
      maxTtlMs,
      hashTag: hashTag && !this.#cluster,
      hasGracePeriod: serverChecks && !trustRestart,
      ...(this.ownRoster && { quorum: this.ownRoster() }),
      ...(!isExempt && { namespaces: names.map((name) => [name, writtenAt] as const) }),
      ...(this.#mapped && { mapped: this.#mapped }),
    }
  }

  #serverTime({ clockOffsetUs }: Connection): number {
    return Math.floor(this.#settings.environment.clock.now() + clockOffsetUs / 1000)
  }

  #report(cause: string, problem: string): Finding {
    const message = `${this.#location}: ${problem}. Use the same value in every process`
    this.#settings.warnings.warn('HOLDFAST_CONFIG_MISMATCH', `${message}.`, cause)
    return { level: 'warning', message }
  }
}

const describeHashTag = ({ hashTag }: ClientEntry): string =>
  `${hashTag ? 'without' : 'with'} ${forAudience({ library: 'hashTag: true', cli: 'hash-tag=yes' })}`

/** A quorum of two needs both its members, so it excludes a client of either, as well as a larger quorum's clients. */
function describeMembership(own: ClientEntry, other: ClientEntry): string | undefined {
  const [ownSize, otherSize] = [own.quorum?.size ?? 1, other.quorum?.size ?? 1]
  if (ownSize === 1 && otherSize > 2) return `as a member of a quorum of ${otherSize}`
  return ownSize > 2 && otherSize === 1 ? 'as a single server, without a quorum' : undefined
}

const describeUse = (difference: string): string =>
  `another client recently used this prefix ${difference}. ` +
  'Its leases and those of this client do not exclude each other'

const describeTtls = (own: ClientEntry, other: ClientEntry): string =>
  `another client recently used this prefix with ${optionName('maxTtlMs')} ${optionMs(other.maxTtlMs)} instead of ` +
  `${optionMs(own.maxTtlMs)}, so a key can have two holders after the server restarts`
