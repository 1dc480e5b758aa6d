import type { Clock } from '../../runtime/environment.js'
import type { Cancellation, Holding, Key, RevokeOutcome } from '../../store.js'
import { pauseAfterConflict } from '../shared/conflict-retry.js'
import type { Client } from './client/client.js'
import {
  decodeLease,
  decodeRange,
  decodeTransaction,
  type Entry,
  leaseRequest,
  modifiedAt,
  put,
  type Range,
  rangeRequest,
  remove,
  transaction,
} from './client/messages.js'
import { decodeRecord, encodeRecord, fenceOf, isLease, type LeaseRecord } from './entries.js'
import type { KeySpace } from './keys.js'

const PAGE_SIZE = 1_000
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

  async *list(namespace: string, prefix: string, signal: Cancellation): AsyncIterable<Holding> {
    const byName = new Map<string, Entry[]>()
    const reads = this.#space.leasesOnly(namespace, prefix).map((range) => this.#readAll(range, signal))
    for (const entry of (await Promise.all(reads)).flat()) {
      const name = this.#space.parseName(namespace, entry.key)
      // Skip unreadable entries so that they do not break the whole listing.
      if (name === null || !isLease(entry)) continue
      const entries = byName.get(name)
      if (entries) entries.push(entry)
      else byName.set(name, [entry])
    }
    const names = [...byName].sort(([a], [b]) => (a < b ? -1 : 1))
    // Each lease needs its own request for the remaining TTL, so limit the concurrency.
    for (let at = 0; at < names.length; at += LIST_CONCURRENCY) {
      const batch = names.slice(at, at + LIST_CONCURRENCY)
      const holdings = await Promise.all(
        batch.map(([name, entries]) => this.#describe({ namespace, name }, entries, signal)),
      )
      yield* holdings.filter((holding) => holding !== null)
    }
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
    const entries: Entry[] = []
    for (let key = range.key; ; ) {
      const page = decodeRange(
        await this.#client.send('KV/Range', rangeRequest({ ...range, key, limit: PAGE_SIZE }), signal),
      )
      entries.push(...page)
      if (page.length < PAGE_SIZE) return entries
      key = `${page.at(-1)?.key}\u0000`
    }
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
