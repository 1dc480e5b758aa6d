import type { Lease } from '../../core/lease.js'
import { type Process, type Stage, TTL_MS } from './stage.js'

/** The resolution with which an overlap is measured. */
const RESOLUTION_MS = 1
const RETRY_INTERVAL_MS = 50

/**
 * Makes `second` try repeatedly to acquire the key while `first` holds it. Reports whether their leases overlapped and,
 * if so, whether the first holder's next heartbeat or its deadline ended the overlap.
 */
export async function twoAtOnce(stage: Stage, first: Process, held: Lease, second: Process): Promise<string> {
  let other: Lease | null = null
  for (const until = stage.now + 2 * TTL_MS; held.held && stage.now < until; ) {
    other = await stage.until(second.asks())
    if (other) break
    await stage.pass(RETRY_INTERVAL_MS)
  }
  const from = stage.now
  while (other?.held && held.held) await stage.pass(RESOLUTION_MS)
  const ms = Math.round(stage.now - from)
  if (!other || ms === 0) return 'The leases did not overlap.'
  stage.tell('both', `held the key for ${ms} ms`)
  return `The leases overlapped until the first holder's ${first.loss === 'expired' ? 'deadline' : 'next heartbeat'}.`
}
