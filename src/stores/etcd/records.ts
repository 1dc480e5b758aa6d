/** The records that holders leave for later holders. Each has an etcd lease of its own, which deletes it. */
import type { Cancellation, HeldRef, KeyRecord, ReadRecordOutcome, WriteRecordOutcome } from '../../store.js'
import { pauseAfterConflict } from '../shared/conflict-retry.js'
import type { ClaimRegistry } from './claims.js'
import { decodeTransaction, modifiedAt, put, transaction } from './client/messages.js'
import { readHeldEntry } from './holder.js'
import { secondsFor } from './lease-pool.js'

export async function readRecord(
  claims: ClaimRegistry,
  held: HeldRef,
  signal: Cancellation,
): Promise<ReadRecordOutcome> {
  const [holder, { entries }] = await readHolderAndRecord(claims, held, signal)
  return holder.kind === 'lost' ? holder : { kind: 'read', values: entries.map(({ value }) => value) }
}

export async function writeRecord(
  claims: ClaimRegistry,
  held: HeldRef,
  { value, retainMs }: KeyRecord,
  signal: Cancellation,
): Promise<WriteRecordOutcome> {
  const { client, leasePool, space, clock } = claims
  const recordKey = space.record(held.key)
  for (let attempts = 1; ; attempts++) {
    const [holder, { entries }] = await readHolderAndRecord(claims, held, signal)
    if (holder.kind === 'lost') return holder
    const [previous] = entries
    const etcdLease = await leasePool.grant(secondsFor(retainMs), signal)
    const request = transaction({
      when: [modifiedAt(holder.entry.key, holder.entry.modified), modifiedAt(recordKey, previous?.modified ?? 0n)],
      operations: [put(recordKey, value, etcdLease.id)],
    })
    const { succeeded } = decodeTransaction(await client.send('KV/Txn', request, signal))
    // Wait for the revocation: if the process exited first, the unused etcd lease would remain for days.
    const unused = succeeded ? previous?.lease : etcdLease.id
    if (unused) await leasePool.revoke(unused, signal).catch(() => {})
    if (succeeded) return { kind: 'written' }
    await pauseAfterConflict(clock, attempts)
  }
}

const readHolderAndRecord = (claims: ClaimRegistry, held: HeldRef, signal: Cancellation) =>
  Promise.all([
    readHeldEntry(claims, held, signal),
    claims.batches.reads.send({ key: claims.space.record(held.key) }, signal),
  ])
