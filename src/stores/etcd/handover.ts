import type { StoreError } from '../../errors.js'
import type { Cancellation, ClaimRef } from '../../store.js'
import { awaitResponse, LazyAbortController } from '../../util/cancellation.js'
import type { ClaimRegistry, OwnEntry } from './claims.js'
import type { Client } from './client/client.js'
import {
  decodeNested,
  decodeTransaction,
  modifiedAt,
  nested,
  remove,
  type Transaction,
  type TransactionResult,
  transaction,
} from './client/messages.js'

/** Adds the deletion of a holder's entry to the acquire transaction of a waiter. */
export class Handover {
  readonly entry: OwnEntry
  /** Set by `send`. Resolves with whether the entry was deleted. */
  deletion: Promise<boolean> | undefined
  readonly #client: Client
  readonly #tombstoneKey: string
  readonly #releaseSignal: Cancellation

  /** Returns `undefined` unless both entries are known, so that the transaction can be sent synchronously. */
  static between(
    claims: ClaimRegistry,
    from: ClaimRef,
    to: ClaimRef,
    releaseSignal: Cancellation,
  ): Handover | undefined {
    const [holder, waiter] = [claims.get(from), claims.get(to)]
    if (releaseSignal.aborted || !holder?.isHeld || !holder.entry || holder.hasUnconfirmedWrites) return undefined
    if (!waiter?.queueEntry || !waiter.etcdLease || waiter.isHeld) return undefined
    return new Handover(claims.client, holder.entry, claims.space.lease(from.key).tombstoneKey, releaseSignal)
  }

  private constructor(client: Client, entry: OwnEntry, tombstoneKey: string, releaseSignal: Cancellation) {
    this.entry = entry
    this.#client = client
    this.#tombstoneKey = tombstoneKey
    this.#releaseSignal = releaseSignal
  }

  /** Sends the transaction with the deletion first in both branches. It is cancelled only if both calls are. */
  send({ when, operations, otherwise = [] }: Transaction, acquireSignal: Cancellation): Promise<TransactionResult> {
    const { key, modified } = this.entry
    const release = nested(
      transaction({
        when: [modifiedAt(key, modified)],
        operations: [remove({ key }), remove({ key: this.#tombstoneKey })],
      }),
    )
    const request = transaction({ when, operations: [release, ...operations], otherwise: [release, ...otherwise] })
    const shared = new LazyAbortController()
    const response = this.#client.send('KV/Txn', request, shared).then(decodeTransaction)
    const released = awaitResponse(response, this.#releaseSignal)
    const acquired = awaitResponse(response, acquireSignal)
    released.catch(() => acquired).catch(() => shared.abort())
    this.deletion = released.then(
      ({ operations: [first] }) => first !== undefined && decodeNested(first).succeeded,
      (error: StoreError) => {
        // The server may have rejected only the waiter's part, so the release continues alone.
        if (error.effect === 'none') return false
        throw error
      },
    )
    return acquired
  }
}
