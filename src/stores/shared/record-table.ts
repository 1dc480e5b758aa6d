/** The record table of the SQL stores. Session locks and table leases use the same one. */
import type { HeldRef, Key, KeyRecord } from '../../store.js'

export type RecordWrite = HeldRef & KeyRecord

/** `read` and `write` create the table if it is missing. Results are in the order of the requests. */
export interface RecordTable {
  /** Returns zero or one value for each key. The caller checks ownership afterwards. */
  read(keys: readonly Key[]): Promise<string[][]>
  /**
   * Durably writes each record whose lease is held, and keeps the key from changing hands until the commit. Returns
   * whether the value is stored. The keys must be distinct.
   */
  write(batch: readonly RecordWrite[]): Promise<boolean[]>
  /** Deletes up to `limit` expired records, and returns their number. */
  prune(limit: number): Promise<number>
}

/** Keeps a statement under 1 MB. MySQL closes a connection that exceeds `max_allowed_packet`. */
export const MAX_RECORD_BATCH = 48
