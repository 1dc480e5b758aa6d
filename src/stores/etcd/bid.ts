import type { Place } from './claimed.js'
import type { Claim } from '../../store.js'
import { written } from './entries.js'
import type { Plan } from './fences.js'
import type { LeaseKeys } from './keys.js'
import {
  allNewerThan, type Entry, modifiedAt, nested, nothingAt, type Outcome, put, read, readIn, transaction,
} from './requests.js'


export interface Bid {
  readonly claim: Claim
  /** The etcd key of the claim's entry, which may not exist yet. */
  readonly own: string
  readonly place: Place | null
  /** The ID of the etcd lease to attach the entry to. */
  readonly carrier: bigint
  /** The ID of the etcd lease for a tombstone that enforces `minHoldMs`, if one is needed. */
  readonly keeper: bigint | null
  readonly fence: Plan
  /** Wall-clock time, for display only. */
  readonly since: number
}

/**
 * Builds the acquire transaction. A new claim succeeds if the key has no entries, and a queued claim if no older entry
 * or tombstone remains. Otherwise the transaction reads the blocking entries and, if requested, appends the claim to
 * the wait queue.
 */
export function bid(keys: LeaseKeys, { claim, own, place, carrier, keeper, fence, since }: Bid): Buffer {
  const { owner, label } = claim
  const entry = (state: 'held' | 'waiting' | 'kept') => written({ state, owner, label, since, ahead: fence.by })
  const isFirst = place
    ? [modifiedAt(own, place.modified), nothingAt(keys.kept), allNewerThan(keys.all, place.created - 1n)]
    : [nothingAt(keys.all)]
  const join = transaction({ when: [nothingAt({ key: own })], steps: [put(own, entry('waiting'), carrier)] })
  return transaction({
    when: [...fence.when, ...isFirst],
    steps: [
      put(own, entry('held'), place ? null : carrier),
      ...(keeper === null ? [] : [put(keys.keptAt, entry('kept'), keeper)]),
      ...fence.steps,
    ],
    otherwise: [
      ...(claim.queue && !place ? [nested(join)] : []),
      read({ ...keys.all, sort: 'newest', limit: 2, createdUpTo: place ? place.created : 0n }),
      read({ key: own }),
      read({ ...keys.all, sort: 'oldest', limit: 1 }),
      read({ ...keys.kept, limit: 1 }),
      read({ key: keys.ahead }),
    ],
  })
}

/** The entries read by an acquire transaction that did not grant the lease. */
export interface Refusal {
  /** The entry at the claim's own key. After a name collision it belongs to another client. */
  readonly mine: Entry | undefined
  /** The entry directly ahead of the claim in the wait queue, if it was read. */
  readonly before: Entry | undefined
  /** Whether the part of the queue that was read ends with the claim's entry. If not, `predecessor` is unreliable. */
  readonly isSure: boolean
  /** The entry that occupies the key: the tombstone, or else the oldest entry. */
  readonly first: Entry | undefined
  readonly kept: Entry | undefined
  readonly ahead: readonly Entry[]
}

export function refusalIn({ steps }: Outcome, own: string): Refusal {
  const [newest = [], [mine] = [], [oldest] = [], [kept] = [], ahead = []] = steps.slice(-5).map(readIn)
  const before = newest.find(({ key, created }) => key !== own && mine !== undefined && created <= mine.created)
  return { mine, before, isSure: newest[0]?.key === own, first: kept ?? oldest, kept, ahead }
}
