/**
 * Finds the keys that have no owner. A scan inspects every key, which is costly. It is therefore made only if the loads
 * in the roster show that more keys are missing than this replica knows of, and first by the replicas that lack keys.
 */
import type { PatternHost } from '../../core/host.js'
import type { FreeKey } from './decide.js'

/** A free key is left to the replica that lacks it for this long, plus twice the time that a scan takes. */
const GRACE_MS = 3_000
/** The pause between scans is `share` of the time for which keys have been missing, up to a limit. */
const RESCAN = { share: 0.3, capMs: 30_000, capMsPerKey: 1_000 }
/** A shortage of keys is over when none has been missing for this long. */
const CALM_MS = 60_000

interface Suspect {
  readonly notBefore: number
  freeSince?: number
  /** Why the last store call for the key failed. */
  readonly error?: unknown
}

export interface Situation {
  readonly keys: ReadonlySet<string>
  /** The keys whose functions run here. */
  readonly own: { has(key: string): boolean }
  /** The keys that keep failing here. They are in no replica's load. */
  readonly failing: ReadonlySet<string>
  readonly totalLoad: number
  readonly lacksKeys: boolean
}

export class Search {
  readonly #host: PatternHost
  readonly #name: string
  readonly #signal: AbortSignal
  /** The keys that may be free. Each round inspects them from `notBefore` on, until they are held. */
  readonly #suspects = new Map<string, Suspect>()
  #audit: Iterator<string, undefined> | undefined
  #lastScan: { readonly at: number; readonly tookMs: number } | undefined
  /** How many owned keys the last scan did not find in this replica's list, as when a deploy changes the list. */
  #unlisted = 0
  /** How many keys are missing for no known reason, and when that number last rose. */
  #unexplained = 0
  #roseAt = 0
  /** The most keys that have been missing in the current shortage, since when, and when any were last missing. */
  #shortage = { peak: 0, since: 0, seenAt: 0 }

  constructor(host: PatternHost, name: string, signal: AbortSignal) {
    this.#host = host
    this.#name = name
    this.#signal = signal
  }

  suspect(key: string, afterMs = 0): void {
    this.#suspects.set(key, { notBefore: this.#now + afterMs })
  }

  /** A replica that has no room does not search, so removed keys would otherwise pile up. */
  onListChange(keys: ReadonlySet<string>, added: ReadonlySet<string>): void {
    for (const key of this.#suspects.keys()) if (!keys.has(key)) this.#suspects.delete(key)
    for (const key of added) this.suspect(key)
  }

  onReplicasChange(): void {
    this.#shortage.peak = 0
  }

  /** Returns the keys for which the last store call failed, with its error. */
  storeErrors(): Map<string, unknown> {
    return new Map([...this.#suspects].flatMap(([key, { error }]) => (error ? [[key, error]] : [])))
  }

  /** Returns the free keys in an order on which all replicas agree. */
  async find(situation: Situation): Promise<FreeKey[]> {
    const { keys, own, failing, totalLoad } = situation
    // One key a round is inspected for no reason, so that even a wrong roster cannot hide a key for ever.
    const audited = this.#audit?.next().value
    if (audited === undefined) this.#audit = keys.values()
    for (const key of audited === undefined ? failing : [...failing, audited])
      if (!this.#suspects.has(key)) this.suspect(key)
    for (const key of this.#suspects.keys()) if (!keys.has(key) || own.has(key)) this.#suspects.delete(key)
    await this.#inspect([...this.#suspects.keys()])

    const countMissing = () => keys.size - totalLoad - failing.union(this.#suspects).size
    if (countMissing() + this.#unlisted > Math.max(this.#unexplained, 0)) this.#roseAt = this.#now
    this.#unexplained = countMissing() + this.#unlisted
    this.#trackShortage()
    if (this.#isScanDue(situation)) {
      const at = this.#now
      await this.#inspect([...keys].filter((key) => !own.has(key) && !this.#suspects.has(key)))
      this.#lastScan = { at, tookMs: this.#now - at }
      this.#unlisted = Math.max(-countMissing(), 0)
      this.#unexplained = countMissing() + this.#unlisted
    }
    const unclaimedBefore = this.#now - this.#graceMs
    return [...this.#suspects]
      .flatMap(([key, { freeSince }]) =>
        freeSince === undefined ? [] : { key, isUnclaimed: freeSince <= unclaimedBefore },
      )
      .sort((a, b) => (a.key < b.key ? -1 : 1))
  }

  #trackShortage(): void {
    const shortage = this.#shortage
    if (this.#now - shortage.seenAt >= CALM_MS) shortage.peak = 0
    if (this.#unexplained > shortage.peak) Object.assign(shortage, { peak: this.#unexplained, since: this.#now })
    if (this.#unexplained > 0) shortage.seenAt = this.#now
  }

  #isScanDue({ keys, lacksKeys }: Situation): boolean {
    if (!this.#lastScan) return true
    const missingMs = this.#now - this.#roseAt
    if (this.#unexplained <= 0 || (!lacksKeys && missingMs < this.#graceMs)) return false
    const capMs = Math.max(RESCAN.capMs, lacksKeys ? 0 : keys.size * RESCAN.capMsPerKey)
    // A key that keeps failing elsewhere goes missing again and again, which must not make every replica start over.
    const lastedMs = lacksKeys ? missingMs : Math.max(missingMs, this.#now - this.#shortage.since)
    return this.#now - this.#lastScan.at >= Math.min(lastedMs * RESCAN.share, capMs)
  }

  /** Works in batches, so that the application's own calls do not queue behind a whole scan. */
  async #inspect(keys: readonly string[]): Promise<void> {
    const inspect = async (key: string) => {
      try {
        if (await this.#host.isPermitHeld(`${this.#name}:${key}`, 0)) this.#suspects.delete(key)
        else this.#suspects.getOrInsert(key, { notBefore: 0 }).freeSince ??= this.#now
      } catch (error) {
        this.postpone(key, error)
      }
    }
    const due = keys.filter((key) => !(Number(this.#suspects.get(key)?.notBefore) > this.#now))
    const { maxCalls } = this.#host
    for (let from = 0; from < due.length && !this.#signal.aborted; from += maxCalls)
      await Promise.all(due.slice(from, from + maxCalls).map(inspect))
  }

  /** Sets a key aside after a store call for it has failed, so that one shard's outage does not hold up the rest. */
  postpone(key: string, error: unknown): void {
    this.#suspects.set(key, { notBefore: this.#now + GRACE_MS, error })
  }

  get #graceMs(): number {
    return GRACE_MS + 2 * Math.min(this.#lastScan?.tookMs ?? 0, RESCAN.capMs)
  }

  get #now(): number {
    return this.#host.settings.environment.clock.now()
  }
}
