/** The stored list of the configurations that are in use. It is described in docs/internals/stores/redis.md. */
import type { Key } from '../../store.js'
import type { Roster, SeenServer } from '../shared/roster.js'

export interface ClientEntry {
  /** In ms on the server's clock. */
  readonly writtenAt: number
  readonly maxTtlMs: number
  readonly hashTag: boolean
  /** Whether the client observes the restart grace period. */
  readonly hasGracePeriod: boolean
  readonly quorum?: Roster
  /** One result of the client's `plainKey`, because functions cannot be compared. */
  readonly mapped?: Key & { readonly plainKey: string }
}

const VERSION = 'hc1 '
const MAX_ENTRIES = 8
const MAX_LIFETIME_MS = 60_000

/** How long a use of the store counts as recent. A migration that waits for the old leases to expire outlasts it. */
export const lifetimeMs = ({ maxTtlMs }: { readonly maxTtlMs: number }): number => Math.min(maxTtlMs, MAX_LIFETIME_MS)

/** A time in the future also expires, because the server's clock can be set back. */
export const isCurrent = (entry: Pick<ClientEntry, 'writtenAt' | 'maxTtlMs'>, now: number): boolean =>
  Math.abs(now - entry.writtenAt) < lifetimeMs(entry)

/** Returns `null` for foreign data. */
export function decodeEntries(text: string | null): ClientEntry[] | null {
  if (text === null) return []
  if (!text.startsWith(VERSION)) return null
  try {
    return JSON.parse(text.slice(VERSION.length)).filter(isEntry)
  } catch {
    return null
  }
}

/** Returns the arguments of a SET that adds `own` to `entries`, in place of an earlier entry of its configuration. */
export function encodeUpdate(own: ClientEntry, entries: readonly ClientEntry[]): string[] {
  const others = entries.filter((entry) => isCurrent(entry, own.writtenAt) && identify(entry) !== identify(own))
  const kept = [own, ...others].slice(0, MAX_ENTRIES)
  return [VERSION + JSON.stringify(kept), 'PX', String(Math.ceil(Math.max(...kept.map(lifetimeMs))))]
}

const identify = ({ maxTtlMs, hashTag, hasGracePeriod, quorum, mapped }: ClientEntry): string =>
  [maxTtlMs, hashTag, hasGracePeriod, !mapped, quorum?.size, quorum?.servers.map(({ id }) => id).sort()].join(' ')

const isEntry = ({ writtenAt, maxTtlMs, hashTag, quorum }: ClientEntry): boolean =>
  Number.isFinite(writtenAt) &&
  Number.isFinite(maxTtlMs) &&
  typeof hashTag === 'boolean' &&
  (quorum === undefined || (Number.isInteger(quorum.size) && quorum.servers.every(isSeenServer)))

const isSeenServer = ({ id, location }: SeenServer): boolean => typeof id === 'string' && typeof location === 'string'
