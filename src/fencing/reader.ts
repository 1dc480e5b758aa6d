/**
 * Lets a read lease advance a guard. Its `fence` is `0n`, so every write rejects it, and only `advance` looks at its
 * `readFence`. A guard never lowers its token, so a reader cannot affect a later writer.
 */
import { StaleFenceError } from '../errors.js'
import type { Fenced } from './fenced.js'

/** Returns the token that a read lease records, or `null` for any other value. */
export function readerToken(lease: Fenced): Fenced | null {
  if (lease?.fence !== 0n || lease.readFence === undefined || lease.readFence === 0n) return null
  return { key: lease.key, fence: lease.readFence, scope: lease.scope ?? '' }
}

/**
 * A higher token already shuts out every earlier writer, and is usually that of another reader. That of another key
 * proves nothing, because it cannot be compared.
 */
function ignoreHigherToken(error: unknown): void {
  if (!(error instanceof StaleFenceError) || error.otherKey !== undefined) throw error
}

/** Calls `record` with the token of a writer or a reader. Resolves with nothing if a reader finds a higher one. */
export async function advance<T>(lease: Fenced, record: (token: Fenced) => T | Promise<T>): Promise<T | undefined> {
  const token = readerToken(lease)
  if (!token) return record(lease)
  try {
    return await record(token)
  } catch (error) {
    return void ignoreHigherToken(error)
  }
}

export function advanceSync(lease: Fenced, record: (token: Fenced) => void): void {
  const token = readerToken(lease)
  try {
    record(token ?? lease)
  } catch (error) {
    if (!token) throw error
    ignoreHigherToken(error)
  }
}
