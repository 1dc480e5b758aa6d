import type { Cancellation, ClaimRef, HeldRef, ReleaseOutcome, RenewOutcome } from '../../store.js'
import type { Claims } from './claims.js'
import type { Client } from './client.js'
import { factsIn, fenceOf, isLease, written } from './entries.js'
import { secondsFor } from './leases.js'
import {
  createdAt,
  type Entry,
  foundIn,
  look,
  outcomeIn,
  put,
  type Range,
  remove,
  revisionIn,
  transaction,
} from './requests.js'

/** Refreshes the etcd lease and, in parallel, reads the entry, which an administrator may have revoked or deleted. */
export async function renew(claims: Claims, held: HeldRef, signal: Cancellation): Promise<RenewOutcome> {
  const { client, carriers, fences, space } = claims
  const keys = space.lease(held.key)
  const claimed = claims.of(held)
  const etcdLeaseId = claimed?.carrier?.id
  const keepAlive = etcdLeaseId === undefined ? null : carriers.keepAlive(etcdLeaseId, signal)
  keepAlive?.catch(() => {})
  const found = await client.ask('KV/Range', look(claimed?.entry ? { key: claimed.entry.key } : keys.all), signal)
  // An unreadable value at the claim's own key throws: it proves neither loss nor renewal.
  const [entry] = foundIn(found).filter((each) => (claimed?.entry || isLease(each)) && belongsTo(each, held))
  const reportLoss = async (): Promise<RenewOutcome> => {
    claims.lose(held)
    const others = await client.ask('KV/Range', look({ ...keys.all, limit: 1 }), signal)
    return { kind: 'lost', reason: foundIn(others).length > 0 ? 'taken' : 'missing' }
  }
  if (!entry) return reportLoss()
  const facts = factsIn(entry)
  if (facts.state === 'revoked') return { kind: 'lost', reason: 'revoked' }
  if (facts.state !== 'held' || fenceOf(entry, facts) !== held.fence) return { kind: 'lost', reason: 'taken' }
  const seconds = await (keepAlive && entry.lease === etcdLeaseId ? keepAlive : carriers.keepAlive(entry.lease, signal))
  if (seconds <= 0) return reportLoss()
  const revision = revisionIn(found)
  fences.saw(revision)
  if (held.fenceFloor > 0n) await fences.raise(keys, held.fenceFloor, signal)
  claimed?.renewed(revision, claims.clock.now())
  return { kind: 'renewed', fence: held.fence, ttlMs: seconds * 1000 - held.lockDelayMs }
}

/** Returns whether the entry is this owner's claim. Tombstones do not count. */
function belongsTo(entry: Entry, { owner }: ClaimRef): boolean {
  const facts = factsIn(entry)
  return facts.owner === owner && facts.state !== 'kept'
}

/** Releases a lease or removes a queue entry. If `keepMs` is positive, leaves a tombstone for that long. */
export async function release(
  claims: Claims,
  ref: ClaimRef,
  keepMs: number,
  signal: Cancellation,
): Promise<ReleaseOutcome> {
  const { client, carriers, clock, fences, space } = claims
  const { all, keptAt } = space.lease(ref.key)
  const claimed = claims.of(ref)
  claimed?.hush()
  const isSuspect = claimed?.isSuspect ?? true
  const entries = claimed?.entry && !isSuspect ? [claimed.entry] : await findOwnEntries(client, ref, all, signal)
  let isReleased = false
  if (entries.length > 0) {
    const keeper = keepMs > 0 ? await carriers.fresh(secondsFor(keepMs), signal) : null
    const tombstone = written({ state: 'kept', owner: ref.owner, since: clock.wall(), ahead: 0n })
    const asked = transaction({
      when: entries.map(createdAt),
      steps: [...entries.map(remove), keeper ? put(keptAt, tombstone, keeper.id) : remove({ key: keptAt })],
    })
    const { succeeded, revision } = outcomeIn(await client.ask('KV/Txn', asked, signal))
    fences.saw(revision)
    isReleased = succeeded
  }
  // Block writes that are still in flight, and undo any that were applied after the read above.
  if (claimed && isSuspect) await claims.bar(claimed, signal)
  if (claimed) claims.forget(ref, claimed)
  return { kind: isReleased ? 'released' : 'absent' }
}

async function findOwnEntries(client: Client, ref: ClaimRef, all: Range, signal: Cancellation): Promise<Entry[]> {
  const entries = foundIn(await client.ask('KV/Range', look(all), signal))
  return entries.filter((entry) => isLease(entry) && belongsTo(entry, ref))
}
