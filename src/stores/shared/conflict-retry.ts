import { StoreError } from '../../errors.js'
import { type Clock, sleep } from '../../runtime/environment.js'
import { backoff } from '../../util/backoff.js'

/** A few conflicts in a row are normal on a contended key, and are retried without a pause. */
export const IMMEDIATE_RETRIES = 4
const MAX_ATTEMPTS = 50
const PAUSE = { baseMs: 2, capMs: 50 }

/**
 * Paces a loop that starts over when another client has changed the data it read.
 * @param attempts The number of attempts that have failed so far.
 * @throws StoreError if there have been too many.
 */
export async function pauseAfterConflict(clock: Clock, attempts: number): Promise<void> {
  if (attempts >= MAX_ATTEMPTS)
    throw new StoreError(`the key changed concurrently during each of ${attempts} attempts; try again`, 'unknown')
  if (attempts > IMMEDIATE_RETRIES)
    await sleep(clock, backoff(attempts - IMMEDIATE_RETRIES, 1, PAUSE), { keepAlive: true })
}
