import assert from 'node:assert/strict'
import type { HeldLease } from '../jobs/occupy.js'
import { summarizeHandoffs } from './handoffs.js'

export interface HeldStats {
  readonly perSecond: number
  readonly longestWaitMs: number
}

interface Expected {
  /** The number of callers in all processes. */
  readonly callers: number
  readonly holdMs: number
  readonly isOneKey: boolean
}

/** Node.js measures a timer from the start of the event loop's iteration, in whole milliseconds. */
const TIMER_SLACK_MS = 2

/** Summarizes the leases of one turn. Throws if work was left out, or if two callers held one key at once. */
export function summarizeHeld(leases: readonly HeldLease[], { callers, holdMs, isOneKey }: Expected): HeldStats {
  const byCaller = new Map<string, HeldLease[]>(leases.map(({ waiter }) => [waiter, []]))
  for (const lease of leases) byCaller.get(lease.waiter)?.push(lease)
  assert.equal(byCaller.size, callers, `only ${byCaller.size} of ${callers} callers got a lease`)
  const isDone = ({ held, freed, released }: HeldLease) =>
    freed - held >= holdMs / 2 - TIMER_SLACK_MS && released >= freed
  assert.ok(leases.every(isDone), 'a lease ended before its work was done')
  const { overlaps, longestWaitMs } = summarizeHandoffs(leases, callers, 0, Number.POSITIVE_INFINITY)
  if (isOneKey) assert.equal(overlaps, 0, `two callers held the key at once, ${overlaps} times`)
  // Independent callers start and finish at different times, so each has its own rate.
  const series = isOneKey ? [leases] : [...byCaller.values()]
  return { perSecond: series.reduce((total, each) => total + rateOf(each), 0), longestWaitMs }
}

function rateOf(leases: readonly HeldLease[]): number {
  const ms = Math.max(...leases.map((each) => each.released)) - Math.min(...leases.map((each) => each.requested))
  return (leases.length * 1000) / ms
}
