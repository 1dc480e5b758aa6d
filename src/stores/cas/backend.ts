import type { Finding, Key, StoreTuning, WarningListener } from '../../store.js'

/** What the server stores for one key. `V` is the type of its version. */
export interface CasEntry<V> {
  /** Changes with every write and never repeats for a key, even after a deletion. */
  readonly version: V
  /** The `value` of the last write. Absent if another program created the entry. */
  readonly value?: string | undefined
  /**
   * Set if a program other than holdfast changed the holder last. It then holds the key until `expiresAtMs` on the
   * server's clock, which is `Infinity` if unknown, and 0 if it has released the key.
   */
  readonly foreign?: { readonly label?: string | undefined; readonly expiresAtMs: number } | undefined
  /** Lets `list` name an entry that has no `value`. */
  readonly key?: Key | undefined
}

/** The new content of an entry. Only `value` must be stored. Times are Unix times on the server's clock. */
export interface CasWrite {
  /** Unique to this write, so it can serve as the new version. */
  readonly id: string
  /** JSON text, which `read` must return unchanged. With a full record, it can exceed 16 kB. */
  readonly value: string
  /** The time of the read that this write is based on, or an estimate if there was none. */
  readonly nowMs: number
  /** The server may delete the entry after this time, unless it is written again. */
  readonly deleteAfterMs: number
  /** Describes the lease to other programs that use the same entries. Absent if the key is free. */
  readonly holder?: { readonly id: string; readonly freeAtMs: number } | undefined
}

/** The result of reading an entry, with the server's time. */
export interface CasRead<V> {
  /** The server's Unix time at some moment during this request, even if there is no entry. Never a cached time. */
  readonly nowMs: number
  readonly entry?: CasEntry<V> | undefined
}

/** What a backend may tell the store before `write` returns. It lets the store make most writes without a read. */
export interface CasReport<V> {
  /** The write succeeded. `nowMs` is the server's time at some moment during this request, as in `CasRead`. */
  written(version: V, nowMs: number): void
  /**
   * The request was sent more than once, so a conflict may be with its own copy. Without this call, such a conflict can
   * make a release report a lost lease.
   */
  repeated(): void
}

/** One page of a listing. */
export interface CasListing<V> {
  /** The server's Unix time, no later than the moment at which these entries were current. */
  readonly nowMs: number
  readonly entries: readonly CasEntry<V>[]
  /** Reads the next page, which has a timeout of its own. Absent on the last one. */
  readonly nextPage?: ((signal: AbortSignal) => Promise<CasListing<V>>) | undefined
}

/**
 * Lets the server leave entries out of a listing. An entry is not needed if it is not `foreign`, and its value starts
 * with `appliesTo` but lacks `includes` or all of `includesOneOf`.
 */
export interface CasFilter {
  readonly appliesTo: string
  readonly includes: string
  readonly includesOneOf: readonly string[]
}

/**
 * A server that can read an entry and replace it conditionally. A method may throw any error. A `StoreError` with
 * effect `none` from `write` states that the server has not executed the request and never will. It does no harm if the
 * driver repeats or delays a write, because a version matches only once.
 */
export interface CasBackend<V> {
  /** A short name, such as `"mongodb"`. */
  readonly name: string
  /** The server's address without credentials, for use in messages. */
  readonly location: string
  /** How far `nowMs` can be behind the server's clock because of rounding: 1,000 for an HTTP `Date` header. */
  readonly clockResolutionMs: number
  /** Set if creating an entry that already exists counts against a quota. The store then risks that less often. */
  readonly chargesFailedCreations?: boolean
  /** Overrides the limits on load, which are 64 calls, 128 renewals, one waiter per key and a `maxPollMs` of 1,000. */
  readonly tuning?: StoreTuning
  /** Returns the latest entry. The key may have the empty namespace, which the store uses for its own entries. */
  read(key: Key, signal: AbortSignal): Promise<CasRead<V>>
  /**
   * Atomically and durably replaces the entry if it has `version`, or creates it if `version` is undefined and there is
   * no entry. Otherwise changes nothing and returns false. The driver may send the request more than once.
   */
  write(key: Key, version: V | undefined, next: CasWrite, signal: AbortSignal, report?: CasReport<V>): Promise<boolean>
  /** Returns the first page of a namespace's entries. It may include others. Listing leases and jobs requires it. */
  list?(namespace: string, signal: AbortSignal, filter?: CasFilter): Promise<CasListing<V>>
  /**
   * Deletes the entry if it has `version`. With `list`, it lets the store prune, with up to 16 calls at once. Omit it
   * if the server does that.
   */
  delete?(key: Key, version: V, signal: AbortSignal): Promise<void>
  /** Throws if entries cannot exist at this location. Called when `inspect` or a listing has found no entry. */
  checkLocation?(signal: AbortSignal): Promise<void>
  /** Checks the server's configuration for `probe()`. */
  check?(signal: AbortSignal): Promise<readonly Finding[]>
  /** Subscribes to the backend's own warnings, including earlier ones. Returns a function that unsubscribes. */
  onWarning?(listener: WarningListener): () => void
  /** Closes what the backend opened. Called once. */
  close?(): Promise<void>
}
