/**
 * Keeps the records that a grant has carried until its holder reads them. They reach the core through `readRecord` and
 * `peekRecord`, so a wrapper that rewrites keys or values, or a quorum, needs to know nothing about them.
 */
import type { AcquireOutcome, Claim, Key, ReadOptions, Store } from '../../store.js'
import { BoundedMap } from '../../util/bounded-map.js'
import { cancellationOf, unlessAborted } from '../../util/cancellation.js'
import { keyId } from './key-id.js'

type Values = readonly string[] | null | undefined

/** In the order of `keysToRead`. A record that is left out, or whose promise rejects, is read again on demand. */
export type GrantRecords = readonly (Values | Promise<Values>)[]

/** What `acquire` returns inside a store that calls `serveReadsFromGrants`. */
export type OutcomeWithRecords = AcquireOutcome & { readonly records?: GrantRecords | undefined }

/** Bounds the memory of grants whose holders neither read, write nor release. */
const MAX_KEPT = 4_096

/** Returns the claim's own key and then the others, or nothing if it asks for no records. */
export const keysToRead = ({ key, readAhead }: Claim): Key[] =>
  readAhead ? [key, ...readAhead.map((name) => ({ namespace: key.namespace, name }))] : []

interface Kept {
  /** The position of each record that has not been read yet. */
  readonly unread: Map<string, number>
  /** A quorum's caller can read before its slowest member has granted. */
  readonly outcome: Promise<OutcomeWithRecords>
}

type RecordStore = Store & Required<Pick<Store, 'readRecord' | 'peekRecord' | 'writeRecord'>>

/** Changes the store in place. Each record answers one read, so a repeated read reaches the server. */
export function serveReadsFromGrants(store: RecordStore): Store {
  const { acquire, release, readRecord, peekRecord, writeRecord } = store
  const byOwner = new BoundedMap<string, Kept>(MAX_KEPT)

  async function acquireAndKeep(claim: Claim, outcome: Promise<OutcomeWithRecords>): Promise<AcquireOutcome> {
    const { owner } = claim
    const unread = new Map(keysToRead(claim).map((key, position) => [keyId(key), position]))
    // If two requests of an owner overlap, either may be the one whose grant the caller accepts.
    if (!byOwner.delete(owner)) byOwner.set(owner, { unread, outcome })
    let isUseful = false
    try {
      const { records, ...result } = await outcome
      if (records) void Promise.allSettled(records)
      isUseful = records !== undefined && result.kind === 'granted'
      return result
    } finally {
      if (!isUseful) byOwner.delete(owner)
    }
  }

  /** With `fence`, the key must be that of the grant. */
  function take(key: Key, call: ReadOptions, fence?: bigint): Promise<Values> | undefined {
    const { sinceGrantTo: owner = '' } = call
    const kept = byOwner.get(owner)
    const position = kept?.unread.get(keyId(key))
    if (!kept || position === undefined) return undefined
    kept.unread.delete(keyId(key))
    if (kept.unread.size === 0) byOwner.delete(owner)
    const values = kept.outcome.then((outcome) => {
      const isMatch = outcome.kind === 'granted' && (fence === undefined || (position === 0 && outcome.fence === fence))
      return isMatch ? outcome.records?.[position] : undefined
    })
    return unlessAborted(
      values.catch(() => undefined),
      cancellationOf(call),
    )
  }

  store.acquire = (claim, call) => {
    const outcome = acquire.call(store, claim, call)
    return claim.readAhead ? acquireAndKeep(claim, outcome) : outcome
  }
  store.readRecord = (held, call) => {
    const ask = () => readRecord.call(store, held, call)
    const kept = call.sinceGrantTo === held.owner ? take(held.key, call, held.fence) : undefined
    return kept ? kept.then((values) => (values ? { kind: 'read', values } : ask())) : ask()
  }
  store.peekRecord = (key, call) => {
    const ask = () => peekRecord.call(store, key, call)
    return take(key, call)?.then((values) => values ?? ask()) ?? ask()
  }
  store.writeRecord = (held, record, call) => {
    byOwner.delete(held.owner)
    return writeRecord.call(store, held, record, call)
  }
  store.release = (ref, call) => {
    if (byOwner.size > 0) byOwner.delete(ref.owner)
    return release.call(store, ref, call)
  }
  return store
}
