/**
 * The records in which replicas report. They are numbered and reused, so that their number is bounded, readers need no
 * listing, and replicas do not wait for each other. See `docs/internals/formats.md`.
 */

import { createHash } from 'node:crypto'
import { REPLICA_PREFIX } from '../../util/reserved-names.js'
import { isInteger, isText, isTime, objectOf } from '../shapes.js'
import { latestValue, type SideRecord } from '../side-record.js'

/** A replica tries one place in each block until it finds a free one. The block of size N has places N to 2N - 1. */
export const BLOCK_SIZES = [4, 8, 16, 32, 64, 128, 256]
const FILTER = { bytesPerKey: 4, minBytes: 32, maxBytes: 5_400, hashes: 16 }
/** With more keys, the filter would claim more than one in 500 other jobs. */
const MAX_FILTERED_KEYS = 3_000

export interface StoredReplica {
  readonly order: number
  readonly id: string
  readonly label: string
  readonly version: string
  readonly state: 'alive' | 'asleep' | 'stopped'
  readonly startedAt: number
  readonly at: number
  /** After this time, it has stopped or counts as silent. */
  readonly until: number
  readonly jobCount: number
  /** A Bloom filter of its keys, in base64. Empty if it has too many. */
  readonly keys: string
}

export const replicaRecord = (place: number): SideRecord => ({
  name: `${REPLICA_PREFIX}${place}`,
  title: 'the record of a replica',
})

const isValid = objectOf({
  ...{ id: isText, label: isText, version: isText, keys: isText },
  ...{ startedAt: isTime, at: isTime, until: isInteger, jobCount: isInteger },
  state: (state) => ['alive', 'asleep', 'stopped'].includes(state as string),
})

/** Returns nothing for a damaged record, so that a replica can replace it. */
export const parseReplica = (place: number, values: readonly string[]): StoredReplica | undefined =>
  latestValue<StoredReplica>(replicaRecord(place), values, { kind: 'replica', isValid, skipsDamaged: true })

export function hashesOf(key: string): number[] {
  const digest = createHash('sha512').update(key).digest()
  return Array.from({ length: FILTER.hashes }, (_, index) => digest.readUInt32BE(4 * index))
}

export function encodeKeys(keys: ReadonlySet<string>): string {
  if (keys.size > MAX_FILTERED_KEYS) return ''
  const filter = Buffer.alloc(Math.min(Math.max(keys.size * FILTER.bytesPerKey, FILTER.minBytes), FILTER.maxBytes))
  for (const key of keys)
    for (const hash of hashesOf(key)) {
      const index = (hash >>> 3) % filter.length
      filter[index] = (filter[index] ?? 0) | (1 << (hash & 7))
    }
  return filter.toString('base64')
}

export const hasKey = (filter: Uint8Array, hashes: readonly number[]): boolean =>
  hashes.every((hash) => (filter[(hash >>> 3) % filter.length] ?? 0) & (1 << (hash & 7)))
