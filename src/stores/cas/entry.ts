/** The stored value, as described in `docs/internals/stores/cas.md`. Times are on the server's clock. */

import type { Holding, Key } from '../../store.js'
import { markDamaged } from '../../util/damaged-record.js'
import { markPermanent } from '../../util/permanent-error.js'
import { quoteInput } from '../../util/redact.js'
import { keyHash as hashKey } from '../shared/key-hash.js'
import type { CasEntry, CasFilter, CasWrite } from './backend.js'

const FORMAT = 1
/** How long an unused entry is kept. It must outlast any request in transit. */
const IDLE_MS = 3_600_000
/** The end of the year 9999, which every server can store as a date. */
const LAST_DATE_MS = 253_402_300_799_000

export interface StoredLease {
  /** The hash of the owner token, or `null` if no token matches. */
  readonly owner: string | null
  readonly fence: string
  readonly label?: string | undefined
  readonly grantedAt?: number
  /** The time from which `freeAt` was counted. An estimate can be ahead of a later reading of the clock. */
  readonly countsFrom?: number | undefined
  readonly revoked?: true
}

/** A waiter's claim to the next turn. */
export interface Reservation {
  readonly id: string
  /** When the wait began. */
  readonly since: number
  /** When the waiter will have given up. */
  readonly until?: number
  /** How long a distant waiter needs to take the free key. */
  readonly turnMs?: number
  /** The waiter has outlived a turn that was too short, so no caller may cut this one short. */
  readonly insists?: true
}

export interface State {
  readonly key?: Key | undefined
  readonly write?: string
  /** The highest fencing token or floor so far. */
  readonly counter: string
  readonly lease?: StoredLease | undefined
  /** When the lease ends or ended, including the margin. */
  readonly freeAt: number
  readonly record?: { readonly value: string; readonly until: number } | undefined
  /** When the slice began, the last reservation that has had its turn, and the last look for an urgent one. */
  readonly turn?: { readonly at: number; readonly spent?: string | undefined; readonly lookedAt?: number }
  /** Only in the entry that holds another key's reservation. */
  readonly reservation?: Reservation
  readonly deleteAfter?: number
}

/** An entry at the time of a read, without the parts that have expired. */
export interface Snapshot<V = unknown> {
  readonly state: State
  readonly now: number
  /** The time that decides what has expired. */
  readonly earliest: number
  readonly version: V | undefined
  readonly isForeign: boolean
  /** How long the request took, or the latest one if nothing was read. */
  readonly roundTripMs?: number
  /** Set if nothing was read. `executesBy` estimates the latest server time for a write that is sent now. */
  readonly guess?: { executesBy(): number }
}

/**
 * Returns 64 hexadecimal digits that identify a key, for use as the name of its entry. The result never changes between
 * releases.
 * @example
 * ```ts
 * import { keyHash } from 'holdfast/cas'
 *
 * console.log(keyHash({ namespace: 'default', name: 'report' }).length) // 64
 * ```
 */
export function keyHash({ namespace, name }: Key): string {
  return hashKey({ namespace, name })
}

export const micros = (ms: number): bigint => BigInt(Math.floor(ms)) * 1000n

/** If the servers' clocks differ, new durations count from the latest time, `now`, and end by the `earliest`. */
export function decode<V>(entry: CasEntry<V> | undefined, now: number, marginMs: number, earliest = now): Snapshot<V> {
  // A new counter starts above every clock reading that a deleted one can have used.
  let state: State =
    entry?.value === undefined ? { key: entry?.key, counter: String(micros(now + marginMs)), freeAt: 0 } : parse(entry)
  if (entry?.foreign) {
    const { label, expiresAtMs } = entry.foreign
    const freeAt = Number.isFinite(expiresAtMs) ? expiresAtMs + marginMs : Number.POSITIVE_INFINITY
    state = { ...state, lease: { owner: '', fence: '0', label: label || undefined }, freeAt }
  }
  if (state.freeAt <= earliest) state = { ...state, lease: undefined }
  if (state.record && state.record.until <= earliest) state = { ...state, record: undefined }
  return { state, now, earliest, version: entry?.version, isForeign: Boolean(entry?.foreign) }
}

const isWhole = ({ key, counter, freeAt, lease, record }: State): boolean =>
  [counter, lease ? lease.fence : '0'].every((token) => /^\d+$/.test(token)) &&
  Number.isFinite(freeAt) &&
  [key ? key.name : '', record ? record.value : ''].every((text) => typeof text === 'string')

function parse({ value = '' }: CasEntry<unknown>): State {
  let stored: (State & { readonly v?: unknown }) | undefined
  try {
    stored = JSON.parse(value)
  } catch {}
  if (stored?.v === FORMAT && isWhole(stored)) return stored
  const problem =
    typeof stored?.v === 'number' && stored.v > FORMAT
      ? `has format ${stored.v}, which needs a newer release of holdfast`
      : 'is damaged or was not written by holdfast'
  throw markDamaged(markPermanent(new Error(`an entry ${problem}: ${quoteInput(String(value))}`)))
}

export function encode(key: Key, state: State, id: string, nowMs: number, marginMs: number): CasWrite {
  const { lease, freeAt, record, counter } = state
  // A counter that a floor has raised is needed until the clock has passed it.
  const neededUntil = Math.max(nowMs, freeAt, record?.until ?? 0, Number(BigInt(counter) / 1000n))
  const deleteAfter = Math.min(Math.ceil(neededUntil + marginMs + IDLE_MS), LAST_DATE_MS)
  const { namespace, name } = key
  return {
    id,
    value: JSON.stringify({ v: FORMAT, ...state, key: { namespace, name }, write: id, deleteAfter }),
    nowMs,
    deleteAfterMs: deleteAfter,
    holder: lease && { id: `${lease.label ?? 'holdfast'}_${lease.fence}`, freeAtMs: freeAt },
  }
}

/** Selects the values, as `encode` writes them, whose names start with one of the prefixes and that contain `text`. */
export function filterFor(namespace: string, prefixes: readonly string[], text: string): CasFilter {
  // Servers limit the size of a filter, and JSON escapes half of a surrogate pair.
  const usable = (prefix: string) => prefix.slice(0, 256).replace(/[\ud800-\udbff]$/, '')
  const keys = prefixes.map((prefix) => JSON.stringify({ namespace, name: usable(prefix) }).slice(0, -'"}'.length))
  return { appliesTo: `{"v":${FORMAT},`, includes: text, includesOneOf: keys }
}

export function toHolding(key: Key, { state, now }: Snapshot, marginMs: number): Holding | null {
  const { lease, freeAt } = state
  if (!lease) return null
  const remainingMs = Math.max(freeAt - marginMs - Math.max(now, lease.countsFrom ?? 0), 0)
  return {
    namespace: key.namespace,
    key: key.name,
    fence: BigInt(lease.fence),
    state: lease.owner === null ? 'kept' : lease.revoked ? 'revoked' : 'held',
    ...(lease.label !== undefined && { label: lease.label }),
    ...(lease.grantedAt !== undefined && { heldForMs: Math.max(now - lease.grantedAt, 0) }),
    ...(Number.isFinite(freeAt) && { remainingMs }),
  }
}
