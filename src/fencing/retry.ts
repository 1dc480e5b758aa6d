/** The retry policy of all guards: a limited number of attempts, with exponential backoff and jitter. */

import { sleep, systemEnvironment } from '../runtime/environment.js'
import { backoff } from '../util/backoff.js'

/** The pauses between this many attempts add up to about 30 seconds. */
const MAX_ATTEMPTS = 30
const PAUSE = { baseMs: 10, capMs: 2_000 }

/**
 * Waits before the attempt that follows `attempt` (counted from 1). Returns false, without waiting, if none is left.
 * The first retry is immediate, because it usually only has to read what a competing writer just wrote.
 */
export async function waitToRetry(attempt: number, maxAttempts: number = MAX_ATTEMPTS): Promise<boolean> {
  if (attempt >= maxAttempts) return false
  if (attempt > 1) {
    const { clock, random } = systemEnvironment()
    await sleep(clock, backoff(attempt - 2, random.next(), PAUSE), { keepAlive: true })
  }
  return true
}
