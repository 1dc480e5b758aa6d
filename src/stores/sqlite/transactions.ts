/** The lease operations. Each runs inside one write transaction, except `readRecord`. */
import { StoreError } from '../../errors.js'
import type {
  AcquireOutcome,
  Adoption,
  Claim,
  HeldRef,
  Key,
  KeyRecord,
  ReadRecordOutcome,
  ReleaseOutcome,
  RenewOutcome,
  RevokeOutcome,
  WriteRecordOutcome,
} from '../../store.js'
import { ABSENT, RELEASED } from '../shared/outcomes.js'
import type { Observer, Snapshot } from './expiry.js'
import { sameVersion } from './expiry.js'
import type { Transaction } from './lease-file.js'
import type { Turns } from './turns.js'

/** The version of a row: see `LeaseRow`. */
export interface Version {
  readonly fence: bigint
  readonly renewals: number
}

/**
 * Grants the lease if the key is free or already held with the same owner token. A caller that is willing to wait
 * leaves a free key to a waiter that has reserved it.
 * @param deadVersion The row version whose holder was found dead before the transaction. Only that version may be taken
 * over, because another process may have acquired the key since.
 */
export function acquire(
  { rows }: Transaction,
  observer: Observer,
  turns: Turns,
  claim: Claim,
  deadVersion: Version | null,
  wallMs: number,
): AcquireOutcome {
  const { key, owner, label = null, ttlMs } = claim
  const snapshot = observer.read(rows, key)
  const term = Math.max(ttlMs + claim.lockDelayMs, claim.minHoldMs)
  const free = !snapshot || snapshot.status.expired || sameVersion(deadVersion, snapshot.row)
  if (!free && !isOwn(snapshot, claim)) {
    if (observer.needsObservation(snapshot)) observer.recordObservation(rows, snapshot.row)
    return refusalFor(snapshot, observer)
  }
  const reservation = free && claim.queue ? turns.ahead(rows, key) : null
  if (reservation) {
    turns.observe(rows, key)
    return heldOutcome(reservation)
  }
  // Read the clock as late as possible: a late expiry is safe, an early one is not.
  const now = observer.now()
  const common = { owner, label, state: 'held', clock: observer.id, life: observer.encodeLife(claim) } as const
  if (free) {
    const fence = validateFence(nextFence(rows.meta().fence, claim.fenceFloor, wallMs))
    rows.setFence(fence)
    rows.put(key, { ...common, fence, renewals: 0, expires: now + term, term, granted: now })
    observer.afterWrite(rows, key)
    return { kind: 'granted', fence, ttlMs }
  }
  // This is a retry after a lost response. Keep the fencing token, so that a renewal in flight still matches.
  const { row, status } = snapshot
  const left = Math.max(term, status.remainingMs)
  const granted = status.foreign ? now : row.granted
  rows.put(key, { ...common, fence: row.fence, renewals: row.renewals + 1, expires: now + left, term: left, granted })
  observer.afterWrite(rows, key)
  return { kind: 'granted', fence: row.fence, ttlMs }
}

/** Whether the row is held with this owner token and has not been revoked. */
export const isOwn = ({ row }: Snapshot, { owner }: { owner: string }): boolean =>
  row.owner === owner && row.state === 'held'

/** Returns the answer to a caller that has found another owner's lease. */
export function refusalFor(snapshot: Snapshot, { leftovers }: Observer): AcquireOutcome {
  const { row, status } = snapshot
  return (status.foreign && leftovers.refusal(row, status.remainingMs)) || heldOutcome(snapshot)
}

function heldOutcome({ row, status }: Snapshot): AcquireOutcome {
  const holder = row.label === null ? {} : { holder: row.label }
  return { kind: 'held', queued: false, retryAfterMs: status.remainingMs, ...holder }
}

type Lost = Extract<RenewOutcome, { kind: 'lost' }>

/** Returns the snapshot if it shows the caller's lease, or else the reason for the loss. */
function verifyHolder(snapshot: Snapshot | null, { owner, fence }: HeldRef): Snapshot | Lost {
  // The row was deleted, has expired or is a tombstone, so there is no other holder.
  if (!snapshot || snapshot.status.expired || snapshot.row.owner === null) return { kind: 'lost', reason: 'missing' }
  const { row } = snapshot
  if (row.owner !== owner || row.fence !== fence) return { kind: 'lost', reason: 'taken' }
  return row.state === 'revoked' ? { kind: 'lost', reason: 'revoked' } : snapshot
}

export function renew({ rows }: Transaction, observer: Observer, held: HeldRef, mayShorten = false): RenewOutcome {
  const found = verifyHolder(observer.read(rows, held.key), held)
  if ('reason' in found) return found
  const { row, status } = found
  const now = observer.now()
  const left = Math.max(mayShorten ? 0 : status.remainingMs, held.ttlMs + held.lockDelayMs)
  rows.renew(held.key, {
    clock: observer.id,
    expires: now + left,
    term: left,
    granted: status.foreign ? now : row.granted,
    life: held.life === undefined ? row.life : observer.encodeLife({ ...held, life: held.life, minHoldMs: 0 }),
  })
  observer.afterWrite(rows, held.key)
  if (held.fenceFloor > 0n && held.fenceFloor > rows.meta().fence) rows.setFence(validateFence(held.fenceFloor))
  return { kind: 'renewed', fence: row.fence, ttlMs: held.ttlMs }
}

/** Renews the lease and replaces its owner. If the row already has the new owner, the request is a retry. */
export function adopt(transaction: Transaction, observer: Observer, adoption: Adoption): RenewOutcome {
  const { key, newOwner, label = null } = adoption
  const owner = transaction.rows.read(key)?.owner === newOwner ? newOwner : adoption.owner
  const outcome = renew(transaction, observer, { ...adoption, owner }, owner !== newOwner)
  if (outcome.kind === 'renewed') transaction.rows.setOwner(key, newOwner, label)
  return outcome
}

/** Needs no transaction: the writes of earlier holders were committed before the caller's grant. */
export function readRecord({ rows, records }: Transaction, observer: Observer, held: HeldRef): ReadRecordOutcome {
  const values = records.read(held.key)
  const found = verifyHolder(observer.read(rows, held.key), held)
  return 'reason' in found ? found : { kind: 'read', values }
}

export function writeRecord(
  { rows, records }: Transaction,
  observer: Observer,
  held: HeldRef,
  record: KeyRecord,
): WriteRecordOutcome {
  const found = verifyHolder(observer.read(rows, held.key), held)
  if ('reason' in found) return found
  records.write(held.key, record)
  return { kind: 'written' }
}

export function release(
  { rows }: Transaction,
  observer: Observer,
  key: Key,
  owner: string,
  keepMs: number,
): ReleaseOutcome {
  const snapshot = observer.read(rows, key)
  if (snapshot?.row.owner !== owner) return ABSENT
  const { row, status } = snapshot
  if (keepMs > 0 && !status.expired) {
    const now = observer.now()
    const granted = status.foreign ? now : row.granted
    const times = { clock: observer.id, expires: now + keepMs, term: keepMs, granted }
    rows.put(key, { ...row, ...times, owner: null, state: 'kept', renewals: row.renewals + 1, life: null })
    observer.afterWrite(rows, key)
  } else {
    rows.remove(key)
  }
  return status.expired ? ABSENT : RELEASED
}

/** Without `force`, only refuses further renewals. That has no effect on a tombstone, which is never renewed. */
export function revoke(
  { rows }: Transaction,
  observer: Observer,
  key: Key,
  force: boolean,
  fence?: bigint,
): RevokeOutcome {
  const snapshot = observer.read(rows, key)
  if (!snapshot || snapshot.status.expired) return { kind: 'absent' }
  if (fence !== undefined && snapshot.row.fence !== fence) return { kind: 'absent' }
  if (force) rows.remove(key)
  else if (snapshot.row.state === 'held') rows.revoke(key)
  return { kind: force ? 'freed' : 'refusing' }
}

/** The largest integer that SQLite can store. */
const MAX_FENCE = 2n ** 63n - 1n

/** The wall clock is a lower bound, so that fencing tokens keep increasing after the file is deleted or restored. */
function nextFence(stored: bigint, floor: bigint, wallMs: number): bigint {
  const micros = Number.isFinite(wallMs) ? BigInt(Math.floor(wallMs * 1000)) : 0n
  return [floor, micros].reduce((max, value) => (value > max ? value : max), stored + 1n)
}

function validateFence(fence: bigint): bigint {
  if (fence <= MAX_FENCE) return fence
  throw new StoreError(
    `fencing token ${fence} exceeds SQLite's maximum of ${MAX_FENCE} (2^63 - 1); ` +
      'lower fenceFloor, or use a new lease file',
    'none',
  )
}

/** The rows examined per transaction. Further batches follow while at least half of them have expired. */
const PRUNE_ROWS = 8
const MAX_PRUNE_ROWS = 256

/**
 * Deletes expired rows, so that keys that are never used again do not accumulate. Each transaction examines a few rows,
 * continuing from the previous one and wrapping around at the end of the table.
 */
export class Pruner {
  #after: Key = { namespace: '', name: '' }
  #latest: Transaction | undefined

  prune(transaction: Transaction, observer: Observer): void {
    if (transaction === this.#latest) return
    this.#latest = transaction
    const { rows } = transaction
    for (let seen = 0; seen < MAX_PRUNE_ROWS; seen += PRUNE_ROWS) {
      const page = rows.pageAfter(this.#after, PRUNE_ROWS)
      this.#after = page.length < PRUNE_ROWS ? { namespace: '', name: '' } : (page.at(-1)?.key ?? this.#after)
      let removed = 0
      for (const snapshot of page.map((row) => observer.evaluate(row))) {
        if (snapshot.status.expired) {
          rows.remove(snapshot.row.key)
          removed++
        } else if (observer.needsObservation(snapshot)) {
          observer.recordObservation(rows, snapshot.row)
        }
      }
      if (removed < PRUNE_ROWS / 2) return
    }
  }
}
