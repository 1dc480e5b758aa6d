import { StoreError } from '../../errors.js'
import type { Clock } from '../../runtime/environment.js'
import type { Cancellation } from '../../store.js'
import { pauseAfterConflict } from '../shared/conflict-retry.js'
import type { Client } from './client/client.js'
import {
  type Condition,
  decodeRead,
  decodeTransaction,
  type Entry,
  modifiedAt,
  type Operation,
  put,
  read,
  transaction,
} from './client/messages.js'
import type { LeaseKeys } from './keys.js'

interface StoredOffset {
  readonly offset: bigint
  /** The revision at which the offset was written, or 0 if none is stored. */
  readonly modified: bigint
}

export interface FencePlan {
  /** The amount to add to the grant's revision. */
  readonly offset: bigint
  readonly when: readonly Condition[]
  /** Writes that must be part of the granting transaction. */
  readonly operations: readonly Operation[]
}

const NO_OFFSET: StoredOffset = { offset: 0n, modified: 0n }

/**
 * Tracks fencing token offsets. A token is the revision of the grant plus an offset stored per namespace. The offset is
 * raised when a caller requests a floor above the current revision, and it never decreases.
 */
export class Fences {
  readonly #client: Client
  readonly #clock: Clock
  readonly #offsets = new Map<string, StoredOffset>()
  /** The highest revision seen so far. */
  #revision = 0n

  constructor(client: Client, clock: Clock) {
    this.#clock = clock
    this.#client = client
  }

  observeRevision(revision: bigint): void {
    if (revision > this.#revision) this.#revision = revision
  }

  observeOffset({ offsetKey }: LeaseKeys, [entry]: readonly Entry[]): void {
    if (entry && !/^\d+$/.test(entry.value))
      throw new StoreError(
        `etcd key ${JSON.stringify(offsetKey)} should contain the fencing token offset, but is not a number; ` +
          'it was left unchanged: find out what wrote it, then delete it with etcdctl del',
        'unknown',
      )
    if (entry) this.#offsets.set(offsetKey, { offset: BigInt(entry.value), modified: entry.modified })
    else this.#offsets.delete(offsetKey)
  }

  /** Returns the conditions and writes that give a grant a token of at least `floor`. */
  plan({ offsetKey }: LeaseKeys, floor: bigint): FencePlan {
    const { offset, modified } = this.#offsets.get(offsetKey) ?? NO_OFFSET
    const needed = floor - this.#revision - 1n
    const when = [modifiedAt(offsetKey, modified)]
    return needed > offset
      ? { offset: needed, when, operations: [put(offsetKey, `${needed}`, 0n)] }
      : { offset, when, operations: [] }
  }

  /** Records that a plan was committed at `revision`. */
  recordCommit({ offsetKey }: LeaseKeys, { offset, operations }: FencePlan, revision: bigint): void {
    this.observeRevision(revision)
    if (operations.length > 0) this.#offsets.set(offsetKey, { offset, modified: revision })
  }

  /** Ensures that every later grant in the namespace gets a token above `floor`. */
  async raise(keys: LeaseKeys, floor: bigint, signal: Cancellation): Promise<void> {
    for (let attempts = 1; ; attempts++) {
      const plan = this.plan(keys, floor + 1n)
      if (plan.operations.length === 0) return
      const request = transaction({ ...plan, otherwise: [read({ key: keys.offsetKey })] })
      const { succeeded, revision, operations } = decodeTransaction(await this.#client.send('KV/Txn', request, signal))
      if (succeeded) return this.recordCommit(keys, plan, revision)
      this.observeRevision(revision)
      this.observeOffset(keys, decodeRead(operations[0]))
      await pauseAfterConflict(this.#clock, attempts)
    }
  }
}
