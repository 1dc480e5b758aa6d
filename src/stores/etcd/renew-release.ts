import type { Cancellation, ClaimRef, HeldRef, ReleaseOutcome, RenewOutcome } from '../../store.js'
import type { ClaimRegistry } from './claims.js'
import type { Client } from './client/client.js'
import {
  createdAt,
  decodeRange,
  decodeRevision,
  decodeTransaction,
  type Entry,
  put,
  type Range,
  rangeRequest,
  remove,
  transaction,
} from './client/messages.js'
import { decodeRecord, encodeRecord, fenceOf, isLease } from './entries.js'
import { secondsFor } from './lease-pool.js'

/** Refreshes the etcd lease and, in parallel, reads the entry, which an administrator may have revoked or deleted. */
export async function renew(claims: ClaimRegistry, held: HeldRef, signal: Cancellation): Promise<RenewOutcome> {
  const { client, leasePool, fences, space } = claims
  const keys = space.lease(held.key)
  const state = claims.get(held)
  const etcdLeaseId = state?.etcdLease?.id
  const keepAlive = etcdLeaseId === undefined ? null : leasePool.keepAlive(etcdLeaseId, signal)
  keepAlive?.catch(() => {})
  const found = await client.send('KV/Range', rangeRequest(state?.entry ? { key: state.entry.key } : keys.all), signal)
  // An unreadable value at the claim's own key throws: it proves neither loss nor renewal.
  const [entry] = decodeRange(found).filter((each) => (state?.entry || isLease(each)) && belongsTo(each, held))
  const reportLoss = async (): Promise<RenewOutcome> => {
    claims.forgetLost(held)
    const others = await client.send('KV/Range', rangeRequest({ ...keys.all, limit: 1 }), signal)
    return { kind: 'lost', reason: decodeRange(others).length > 0 ? 'taken' : 'missing' }
  }
  if (!entry) return reportLoss()
  const record = decodeRecord(entry)
  if (record.state === 'revoked') return { kind: 'lost', reason: 'revoked' }
  if (record.state !== 'held' || fenceOf(entry, record) !== held.fence) return { kind: 'lost', reason: 'taken' }
  const seconds = await (keepAlive && entry.lease === etcdLeaseId
    ? keepAlive
    : leasePool.keepAlive(entry.lease, signal))
  if (seconds <= 0) return reportLoss()
  const revision = decodeRevision(found)
  fences.observeRevision(revision)
  if (held.fenceFloor > 0n) await fences.raise(keys, held.fenceFloor, signal)
  state?.recordRenewal(revision, claims.clock.now())
  return { kind: 'renewed', fence: held.fence, ttlMs: seconds * 1000 - held.lockDelayMs }
}

/** Returns whether the entry is this owner's claim. Tombstones do not count. */
function belongsTo(entry: Entry, { owner }: ClaimRef): boolean {
  const record = decodeRecord(entry)
  return record.owner === owner && record.state !== 'kept'
}

/** Releases a lease or removes a queue entry. If `keepMs` is positive, leaves a tombstone for that long. */
export async function release(
  claims: ClaimRegistry,
  ref: ClaimRef,
  keepMs: number,
  signal: Cancellation,
): Promise<ReleaseOutcome> {
  const { client, leasePool, clock, fences, space } = claims
  const { all, tombstoneKey } = space.lease(ref.key)
  const state = claims.get(ref)
  state?.unwatch()
  const hasUnconfirmedWrites = state?.hasUnconfirmedWrites ?? true
  const entries = state?.entry && !hasUnconfirmedWrites ? [state.entry] : await findOwnEntries(client, ref, all, signal)
  let isReleased = false
  if (entries.length > 0) {
    const tombstoneLease = keepMs > 0 ? await leasePool.grant(secondsFor(keepMs), signal) : null
    const tombstone = encodeRecord({ state: 'kept', owner: ref.owner, since: clock.wall(), ahead: 0n })
    const request = transaction({
      when: entries.map(createdAt),
      operations: [
        ...entries.map(remove),
        tombstoneLease ? put(tombstoneKey, tombstone, tombstoneLease.id) : remove({ key: tombstoneKey }),
      ],
    })
    const { succeeded, revision } = decodeTransaction(await client.send('KV/Txn', request, signal))
    fences.observeRevision(revision)
    isReleased = succeeded
  }
  // Block writes that are still in flight, and undo any that were applied after the read above.
  if (state && hasUnconfirmedWrites) await claims.revokeEtcdLeases(state, signal)
  if (state) claims.forget(ref, state)
  return { kind: isReleased ? 'released' : 'absent' }
}

async function findOwnEntries(client: Client, ref: ClaimRef, all: Range, signal: Cancellation): Promise<Entry[]> {
  const entries = decodeRange(await client.send('KV/Range', rangeRequest(all), signal))
  return entries.filter((entry) => isLease(entry) && belongsTo(entry, ref))
}
