/** The pause between a schedule's attempts at one planned time. */

import { optionMs, optionName } from '../util/message-style.js'

export const DEFAULT_RETRY_DELAY_MS = 1_000
/** A pause doubles up to this, and its random part is no longer than this. */
const CAP_MS = 30_000

/** Returns the pause after an attempt. `share`, from 0 to 1, chooses between the shortest and the longest. */
export function retryPauseMs(attempt: number, share: number, delayMs: number = DEFAULT_RETRY_DELAY_MS): number {
  const doubledMs = Math.min(delayMs * 2 ** Math.min(attempt - 1, 30), CAP_MS)
  return Math.max(delayMs, doubledMs) + share * doubledMs
}

/** Throws if the window of every retry would close before its pause is over. */
export function checkRetryDelay(retries: number, delayMs: number | undefined, catchUpMs: number): void {
  if (retries === 0 || delayMs === undefined || delayMs < catchUpMs) return
  throw new RangeError(
    `${optionName('retryDelayMs')} (${optionMs(delayMs)}) must be less than ${optionName('catchUpMs')} ` +
      `(${optionMs(catchUpMs)}), because no retry starts later than that after a failure; raise the latter`,
  )
}
