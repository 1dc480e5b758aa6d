/** Direct access to the lease file, so that tests can check it independently of the store. */
import { hrtime } from 'node:process'
import { DatabaseSync } from 'node:sqlite'
import type { Key } from '../../../src/store.js'

export interface RawDatabase {
  prepare(sql: string): {
    get(...values: unknown[]): unknown
    all(...values: unknown[]): unknown[]
    run(...values: unknown[]): unknown
  }
  exec(sql: string): unknown
  close(): unknown
}

/** `timeout`: how long SQLite waits for locks, in ms. */
export function openRaw(path: string, { timeout = 5_000 }: { timeout?: number } = {}): RawDatabase {
  return new DatabaseSync(path, { timeout })
}

/** Runs `work` on a temporary connection. */
export function withRaw<T>(path: string, work: (database: RawDatabase) => T, options: { timeout?: number } = {}): T {
  const database = openRaw(path, options)
  try {
    // node:sqlite returns rows without a prototype, which strict assertions tell apart from plain objects.
    const result = work(database)
    return result === database ? result : structuredClone(result)
  } finally {
    database.close()
  }
}

/** Returns the stored lease, or null if there is none or it has expired. */
export const rawLease = (path: string, key: Key) => withRaw(path, (database) => leaseIn(database, key))

/** Like `rawLease`, for a file that another driver has open. */
export function leaseIn(
  database: RawDatabase,
  { namespace, name }: Key,
): { owner: string | null; fence: bigint } | null {
  const row = database
    .prepare(
      'SELECT owner, CAST(fence AS TEXT) AS fence, expires FROM holdfast_leases WHERE namespace = ? AND name = ?',
    )
    .get(namespace, name) as { owner: string | null; fence: string; expires: number } | undefined
  if (!row || row.expires <= Number(hrtime.bigint()) / 1e6) return null
  return { owner: row.owner, fence: BigInt(row.fence) }
}

/** Counts the rows of a table, optionally for one key name. */
export const count = (path: string, table: string, name?: string): number =>
  withRaw(path, (database) => {
    const where = name === undefined ? '' : ' WHERE name = ?'
    const row = database
      .prepare(`SELECT count(*) AS n FROM ${table}${where}`)
      .get(...(name === undefined ? [] : [name]))
    return (row as { n: number }).n
  })
