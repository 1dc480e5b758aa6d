/**
 * Detects clients that use the same prefix with other settings. Each client that takes leases leaves its settings in
 * an expiring key. No lease waits for these commands, and their failures are ignored.
 */
import type { Finding, Key } from '../../store.js'
import { forAudience, optionMs, optionName } from '../../util/message-style.js'
import type { Roster, RosterKeeper, SeenServer } from '../shared/roster.js'
import { type ClientEntry, decodeEntries, encodeUpdate, isCurrent, lifetimeMs } from './client-record.js'
import type { Connection } from './connection.js'
import { replyToText } from './errors.js'
import { KeySpace, SINGLE_TAG } from './keys.js'
import type { ScriptName } from './lua/scripts.js'
import type { Settings } from './options.js'

/** A reading is written back only while it is this new. An older one could overwrite another client's entry. */
const FRESH_MS = 1_000
/** A client that rarely takes a lease would otherwise update its entry for each one. */
const MIN_ACQUIRES_PER_UPDATE = 10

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
  /** The namespace of the latest acquire request. Other namespaces may have other plain keys. */
  namespace: string | undefined
  #mapped: ClientEntry['mapped']
  readonly #location: string
  readonly #settings: Settings
  readonly #cluster: ClusterPlacement | undefined
  readonly #key: string
  readonly #otherCounterKey: string | null
  #reading: Reading | undefined
  #nextUpdateAt = Number.NEGATIVE_INFINITY
  #acquires = MIN_ACQUIRES_PER_UPDATE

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
    this.rosters = entries.flatMap(({ quorum }) => quorum ?? [])
    const own = this.#ownEntry(now)
    const isOtherLayoutUsed =
      entries.some(({ hashTag }) => hashTag !== own.hashTag) ||
      isCurrent({ writtenAt: reading.otherCounter / 1000, maxTtlMs: own.maxTtlMs }, now)
    // Only the restart grace period depends on the other clients' maximum TTL.
    const otherTtl = entries.find(
      ({ maxTtlMs, hasGracePeriod }) => maxTtlMs !== own.maxTtlMs && (hasGracePeriod || own.hasGracePeriod),
    )
    this.findings = [
      ...(isOtherLayoutUsed ? [this.#report('hashTag', describeLayouts(own))] : []),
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
    const isDue = script === 'acquire' ? ++this.#acquires >= MIN_ACQUIRES_PER_UPDATE : script === 'renew'
    if (!isDue) return
    const now = this.#settings.environment.clock.now()
    if (now < this.#nextUpdateAt) return
    this.#nextUpdateAt = now + lifetimeMs(this.#settings) / 2
    this.#acquires = 0
    if (!this.#cluster && this.#reading && now - this.#reading.receivedAt < FRESH_MS) this.#write(connection)
    else void this.refresh(connection).then((target) => target && this.#write(target))
  }

  /** Publishes the first mapped key with the next acquire request. */
  onMapped({ namespace, name }: Key, plainKey: string): void {
    if (this.#mapped) return
    this.#mapped = { namespace, name, plainKey }
    this.#nextUpdateAt = Number.NEGATIVE_INFINITY
    this.#acquires = MIN_ACQUIRES_PER_UPDATE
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
    for (const entry of entries) if (isCurrent(entry, now)) this.#compareMapping(entry)
    const update = encodeUpdate(this.#ownEntry(now), entries)
    connection.request(['SET', this.#key, ...update], this.#settings.connectTimeoutMs).catch(() => {})
  }

  #ownEntry(writtenAt: number): ClientEntry {
    const { maxTtlMs, hashTag, trustRestart, serverChecks } = this.#settings
    return {
      writtenAt,
      maxTtlMs,
      hashTag: hashTag && !this.#cluster,
      hasGracePeriod: serverChecks && !trustRestart,
      ...(this.ownRoster && { quorum: this.ownRoster() }),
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

const describeLayouts = ({ hashTag }: ClientEntry): string =>
  `another client recently used this prefix ${hashTag ? 'without' : 'with'} ` +
  `${forAudience({ library: 'hashTag: true', cli: 'hash-tag=yes' })}. ` +
  'It does not see the leases of this client, so a key can have two holders'

const describeTtls = (own: ClientEntry, other: ClientEntry): string =>
  `another client recently used this prefix with ${optionName('maxTtlMs')} ${optionMs(other.maxTtlMs)} instead of ` +
  `${optionMs(own.maxTtlMs)}, so a key can have two holders after the server restarts`
