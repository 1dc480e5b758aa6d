import type { Lease } from '../../../src/core/lease.js'
import { type Harness, type Process, TTL_MS } from './harness.js'

/** The resolution with which an overlap is measured. */
const RESOLUTION_MS = 1
const RETRY_INTERVAL_MS = 50

/**
 * Makes `second` try repeatedly to acquire the key while `first` holds it. Reports whether their leases overlapped and,
 * if so, whether the first holder's next heartbeat or its deadline ended the overlap.
 */
export async function measureOverlap(harness: Harness, first: Process, held: Lease, second: Process): Promise<string> {
  let other: Lease | null = null
  for (const until = harness.now + 2 * TTL_MS; held.held && harness.now < until;) {
    other = await harness.runUntil(second.tryAcquire())
    if (other) break
    await harness.advance(RETRY_INTERVAL_MS)
  }
  const from = harness.now
  while (other?.held && held.held) await harness.advance(RESOLUTION_MS)
  const ms = Math.round(harness.now - from)
  if (!other || ms === 0) return 'The leases did not overlap.'
  harness.log('both', `held the key for ${ms} ms`)
  return `The leases overlapped until the first holder's ${first.loss === 'expired' ? 'deadline' : 'next heartbeat'}.`
}
