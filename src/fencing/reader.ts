/**
 * Lets a read lease call a guard's `advance()`, so that a former writer cannot change the data while it is being read.
 * A read lease's `fence` is `0n`, which every write rejects; `advance()` records its `readFence` instead. A guard never
 * lowers its stored token, so a late reader cannot affect a later writer.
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
 * Handles an error from a reader's `advance()`. If the guard has stored a higher token, usually another reader's,
 * earlier writers are already refused, so the error is ignored. It is rethrown if that token is known to belong to
 * another key, because the tokens of different keys cannot be compared.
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
