/**
 * Lets a read lease advance a guard. Its `fence` is `0n`, so every write rejects it, and only `advance` looks at its
 * `readFence`. A guard never lowers its token, so a reader cannot affect a later writer.
 */
import { StaleFenceError } from '../errors.js'
import { assertNotLost, withStateOf } from './ended.js'
import type { Fenced } from './fenced.js'
import type { FencedGroup } from './group.js'

/** Returns the token that a read lease records, or `null` for any other value. */
export function readerToken(given: Fenced | FencedGroup): Fenced | null {
  const lease = given as Fenced
  if (lease?.fence !== 0n || lease.readFence === undefined || lease.readFence === 0n) return null
  return withStateOf(lease, { key: lease.key, fence: lease.readFence, scope: lease.scope ?? '' })
}

/**
 * A higher token already shuts out every earlier writer, and is usually that of another reader. That of another key
 * proves nothing, because it cannot be compared.
 */
function ignoreHigherToken(error: unknown, token: Fenced): void {
  if (!(error instanceof StaleFenceError) || error.otherKey !== undefined) throw error
  assertNotLost(token)
}

/** Calls `record` with the token of a writer or a reader. Resolves with nothing if a reader finds a higher one. */
export async function advance<Given extends Fenced | FencedGroup, T>(
  lease: Given,
  record: (token: Given | Fenced) => T | Promise<T>,
): Promise<T | undefined> {
  const token = readerToken(lease)
  if (!token) return record(lease)
  try {
    return await record(token)
  } catch (error) {
    return void ignoreHigherToken(error, token)
  }
}

export function advanceSync(lease: Fenced | FencedGroup, record: (token: Fenced | FencedGroup) => void): void {
  const token = readerToken(lease)
  try {
    record(token ?? lease)
  } catch (error) {
    if (!token) throw error
    ignoreHigherToken(error, token)
  }
}
