/** The stored list of the configurations that are in use. It is described in docs/internals/stores/redis.md. */
import type { Key } from '../../store.js'
import type { Roster, SeenServer } from '../shared/roster.js'

type NamespaceUse = readonly [namespace: string, writtenAt: number]

export interface ClientEntry {
  /** In ms on the server's clock. */
  readonly writtenAt: number
  readonly maxTtlMs: number
  readonly hashTag: boolean
  /** Whether the client observes the restart grace period. */
  readonly hasGracePeriod: boolean
  readonly quorum?: Roster
  /**
   * The namespaces in which clients with these settings take leases, each with its own `writtenAt`. An entry without
   * them stops nobody. It is from 0.9.5, or from a process that uses its namespaces in several layouts.
   */
  readonly namespaces?: readonly NamespaceUse[]
  /** One result of the client's `plainKey`, because functions cannot be compared. */
  readonly mapped?: Key & { readonly plainKey: string }
}

const VERSION = 'hc1 '
const MAX_ENTRIES = 8
export const MAX_NAMESPACES = 64
const MAX_LIFETIME_MS = 60_000

/** How long a use of the store counts as recent. A migration that waits for the old leases to expire outlasts it. */
export const lifetimeMs = ({ maxTtlMs }: { readonly maxTtlMs: number }): number => Math.min(maxTtlMs, MAX_LIFETIME_MS)

/** A time in the future also expires, because the server's clock can be set back. */
export const isCurrent = (entry: Pick<ClientEntry, 'writtenAt' | 'maxTtlMs'>, now: number): boolean =>
  Math.abs(now - entry.writtenAt) < lifetimeMs(entry)

export const currentNamespaces = ({ namespaces = [], maxTtlMs }: ClientEntry, now: number): NamespaceUse[] =>
  namespaces.filter(([, writtenAt]) => isCurrent({ writtenAt, maxTtlMs }, now))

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
  const earlier = entries.find((entry) => identify(entry) === identify(own))
  const kept = [earlier ? keepNamespaces(own, earlier) : own, ...others].slice(0, MAX_ENTRIES)
  return [VERSION + JSON.stringify(kept), 'PX', String(Math.ceil(Math.max(...kept.map(lifetimeMs))))]
}

/** Applications with the same settings share an entry. */
function keepNamespaces(own: ClientEntry, earlier: ClientEntry): ClientEntry {
  if (!own.namespaces) return own
  const names = new Set(own.namespaces.map(([name]) => name))
  const others = currentNamespaces(earlier, own.writtenAt).filter(([name]) => !names.has(name))
  return { ...own, namespaces: [...own.namespaces, ...others].slice(0, MAX_NAMESPACES) }
}

function identify({ maxTtlMs, hashTag, hasGracePeriod, quorum, mapped, namespaces }: ClientEntry): string {
  const servers = quorum?.servers.map(({ id }) => id).sort()
  return [maxTtlMs, hashTag, hasGracePeriod, !mapped, !namespaces, quorum?.size, servers].join(' ')
}

const isEntry = ({ writtenAt, maxTtlMs, hashTag, quorum, namespaces = [] }: ClientEntry): boolean =>
  Number.isFinite(writtenAt) &&
  Number.isFinite(maxTtlMs) &&
  typeof hashTag === 'boolean' &&
  namespaces.every(([name, at]) => typeof name === 'string' && Number.isFinite(at)) &&
  (quorum === undefined || (Number.isInteger(quorum.size) && quorum.servers.every(isSeenServer)))

const isSeenServer = ({ id, location }: SeenServer): boolean => typeof id === 'string' && typeof location === 'string'
