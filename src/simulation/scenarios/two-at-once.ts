import type { Lease } from '../../core/lease.js'
import { type Process, type Stage, TTL_MS } from './stage.js'

/** How often the second one asks, and how exactly the overlap is measured. */
const STEP_MS = 1
const ASKS_EVERY_MS = 50

/**
 * While `first` holds the key, `second` asks for it again and again. Says whether both ever believed that they held it, and what ended that: the
 * first one's next heartbeat, which hears of the loss, or its deadline.
 */
export async function twoAtOnce(stage: Stage, first: Process, held: Lease, second: Process): Promise<string> {
  let other: Lease | null = null
  for (const until = stage.now + 2 * TTL_MS; held.held && stage.now < until; ) {
    other = await stage.until(second.asks())
    if (other) break
    await stage.pass(ASKS_EVERY_MS)
  }
  const from = stage.now
  while (other?.held && held.held) await stage.pass(STEP_MS)
  const ms = Math.round(stage.now - from)
  if (!other || ms === 0) return 'No two held the key at once.'
  stage.tell('both', `held the key for ${ms} ms`)
  return `Two held the key at once, until the first one's ${first.loss === 'expired' ? 'deadline' : 'next heartbeat'}.`
}
