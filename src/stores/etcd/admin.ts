import type { Clock } from '../../runtime/environment.js'
import type { CallOptions, Cancellation, Holding, Key, RevokeOutcome } from '../../store.js'
import { cancellationOf } from '../../util/cancellation.js'
import { Steps } from '../../util/steps.js'
import { pauseAfterConflict } from '../shared/conflict-retry.js'
import { readEach } from '../shared/record-listing.js'
import type { Client } from './client/client.js'
import {
  decodeLease,
  decodeTransaction,
  type Entry,
  leaseRequest,
  modifiedAt,
  put,
  type Range,
  remove,
  transaction,
} from './client/messages.js'
import { decodeRecord, encodeRecord, fenceOf, isLease, type LeaseRecord } from './entries.js'
import type { KeySpace } from './keys.js'
import { readPages } from './pages.js'

const LIST_CONCURRENCY = 100

interface DecodedEntry {
  readonly entry: Entry
  readonly record: LeaseRecord
}

/** Implements `inspect`, `list` and `revoke`. */
export class Admin {
  readonly #client: Client
  readonly #clock: Clock
  readonly #space: KeySpace

  constructor(client: Client, clock: Clock, space: KeySpace) {
    this.#client = client
    this.#clock = clock
    this.#space = space
  }

  async inspect(key: Key, signal: Cancellation): Promise<Holding | null> {
    return this.#describe(key, await this.#readAll(this.#space.lease(key).all, signal), signal)
  }

  async *list(namespace: string, prefix: string, call: CallOptions): AsyncIterable<Holding> {
    const signal = cancellationOf(call)
    const steps = new Steps(call, this.#clock)
    const byName = new Map<string, Entry[]>()
    const add = (entry: Entry) => {
      const name = this.#space.parseName(namespace, entry.key)
      // Skip unreadable entries so that they do not break the whole listing.
      if (name === null || !isLease(entry)) return
      byName.getOrInsert(name, []).push(entry)
    }
    const reads = this.#space.leasesOnly(namespace, prefix).map(async (range) => {
      for await (const page of readPages(this.#client, range, signal)) {
        call.reportProgress?.()
        await steps.forEach(page, add)
      }
    })
    await Promise.all(reads)
    const names = await steps.sort([...byName.keys()], (name) => name)
    // Each lease needs its own request for the remaining TTL, so limit the concurrency.
    yield* readEach(names, LIST_CONCURRENCY, call, (name) =>
      this.#describe({ namespace, name }, byName.get(name) ?? [], signal),
    )
  }

  async revoke(key: Key, force: boolean, signal: Cancellation, only?: bigint): Promise<RevokeOutcome> {
    const { all, tombstones } = this.#space.lease(key)
    for (let attempts = 1; ; attempts++) {
      const first = findOccupant(await this.#readAll(all, signal))
      if (!first) return { kind: 'absent' }
      const { entry, record } = first
      if (!force && (record.state === 'revoked' || record.state === 'kept')) return { kind: 'refusing' }
      // The first waiter does not hold the lease yet. If its entry were marked revoked, it would leave it behind.
      if (!force && record.state === 'waiting') return { kind: 'absent' }
      const fence = fenceOf(entry, record)
      if (fence !== (only ?? fence)) return { kind: 'absent' }
      const operations = force
        ? [remove({ key: entry.key }), ...(record.state === 'kept' ? [] : [remove(tombstones)])]
        : [put(entry.key, encodeRecord({ ...record, state: 'revoked', fence }), null)]
      const request = transaction({ when: [modifiedAt(entry.key, entry.modified)], operations })
      const { succeeded } = decodeTransaction(await this.#client.send('KV/Txn', request, signal))
      if (succeeded) return { kind: force ? 'freed' : 'refusing' }
      await pauseAfterConflict(this.#clock, attempts)
    }
  }

  async #readAll(range: Range, signal: Cancellation): Promise<Entry[]> {
    const pages: Entry[][] = []
    for await (const page of readPages(this.#client, range, signal)) pages.push(page)
    return pages.flat()
  }

  async #describe({ namespace, name }: Key, entries: readonly Entry[], signal: Cancellation): Promise<Holding | null> {
    const first = findOccupant(entries)
    if (!first) return null
    const { entry, record } = first
    const { seconds } = decodeLease(await this.#client.send('Lease/LeaseTimeToLive', leaseRequest(entry.lease), signal))
    const waiting = decodeInOrder(entries).filter(
      (decoded) => decoded.record.state === 'waiting' && decoded.entry !== entry,
    )
    return {
      namespace,
      key: name,
      fence: fenceOf(entry, record),
      // Report the first waiter as the holder, since it is about to acquire the lease.
      state: record.state === 'waiting' ? 'held' : record.state,
      ...(record.label !== undefined && { label: record.label }),
      heldForMs: Math.max(0, this.#clock.wall() - record.since),
      ...(seconds > 0 && { remainingMs: seconds * 1000 }),
      waiters: waiting.map((decoded) => decoded.record.label ?? '?'),
    }
  }
}

const decodeInOrder = (entries: readonly Entry[]): DecodedEntry[] =>
  [...entries].sort((a, b) => Number(a.created - b.created)).map((entry) => ({ entry, record: decodeRecord(entry) }))

/** Returns the entry that occupies the key: the holder, else the tombstone, else the first waiter. */
function findOccupant(entries: readonly Entry[]): DecodedEntry | undefined {
  const decoded = decodeInOrder(entries)
  const withState = (...states: readonly string[]) => decoded.find(({ record }) => states.includes(record.state))
  return withState('held', 'revoked') ?? withState('kept') ?? decoded[0]
}
