/** Records when lease events and losses happen, on the test's monotonic clock. */
import assert from 'node:assert/strict'
import { setTimeout as sleep } from 'node:timers/promises'
import type { Lease, LeaseEvent } from '../../../src/index.js'
import { now } from './fixture.js'

type AttemptEvent = Extract<LeaseEvent, { type: 'attempt' }>

/** Collects timestamped events. Pass its `observe` to `createLeases`. */
export class EventLog {
  readonly #entries: { readonly at: number; readonly event: LeaseEvent }[] = []
  readonly observe = (event: LeaseEvent): void => void this.#entries.push({ at: now(), event })

  /** Returns the attempt events for a key, in order. */
  attempts(key: string, since = 0): (AttemptEvent & { readonly at: number })[] {
    return this.#entries.flatMap(({ at, event }) =>
      event.type === 'attempt' && event.key === key && at >= since ? [{ ...event, at }] : [],
    )
  }

  /** Returns the error message of the latest failed renewal. */
  lastRisk(since = 0): string {
    const risks = this.#entries.flatMap(({ at, event }) =>
      event.type === 'at-risk' && at >= since ? [event.error] : [],
    )
    return String((risks.at(-1) as Error | undefined)?.message)
  }

  count(type: LeaseEvent['type'], since = 0): number {
    return this.#entries.filter(({ at, event }) => event.type === type && at >= since).length
  }
}

export interface Loss {
  /** The last time at which `held` was true. */
  readonly lastHeldAt: number
  readonly reason: string | undefined
}

/** Resolves when `lease.held` becomes false. */
export async function waitForLoss(lease: Lease): Promise<Loss> {
  let lastHeldAt = 0
  for (;;) {
    const readAt = now()
    if (!lease.held) break
    // Use the time from before the check, so that a pause cannot overstate how long the lease was held.
    lastHeldAt = readAt
    await sleep(5)
  }
  return { lastHeldAt, reason: (lease.signal.reason as { reason?: string } | undefined)?.reason }
}

/**
 * Asserts that renewals failed with `pattern`, and that the loss names the last failure. On a busy machine that can be
 * a timeout, because renewals get less time as the deadline nears.
 */
export function assertRenewalsFailed(lease: Lease, events: readonly LeaseEvent[], pattern: RegExp): void {
  const failures = events.flatMap((event) =>
    event.type === 'at-risk' && event.key === lease.key ? [(event.error as Error).message] : [],
  )
  assert.match(failures.findLast((message) => !message.startsWith('timed out')) ?? '', pattern)
  assert.equal(String(lease.signal.reason).split('; the last renewal failed: ')[1], failures.at(-1))
}
