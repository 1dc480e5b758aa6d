/**
 * A promoted replica may lack the newest leases of its former primary, whose holders are still working. A store
 * therefore grants no free key until those leases have ended. It goes on renewing the leases that it has.
 */
import type { Claim } from '../../store.js'
import { graceAdvice, graceRefusal, type NotReady } from './grace-advice.js'

/** The lost leases are unknown, so the caller's terms stand for theirs, within these limits. */
export const PROMOTION_WAIT = { minMs: 10_000, maxMs: 30_000, marginMs: 1_000 } as const

/** Returns how long after a promotion a caller with these terms gets no free key. */
export function promotionWaitMs({ ttlMs, lockDelayMs }: Pick<Claim, 'ttlMs' | 'lockDelayMs'>): number {
  const { minMs, maxMs, marginMs } = PROMOTION_WAIT
  return Math.min(Math.max(ttlMs + lockDelayMs, minMs), maxMs) + marginMs
}

/**
 * If the server cannot date the promotion, the wait counts from when a client first noticed it. That may be a nightly
 * job, hours later, which must not fail for it.
 */
export function promotionRefusal(leftMs: number, isDated: boolean): NotReady {
  const cause = 'the server was promoted from a replica, and may lack leases that are still held'
  const why = `${cause}. ${graceAdvice('docs/stores/README.md#after-a-promotion')}`
  return { ...graceRefusal({ why, cause }, leftMs), waitOut: !isDated }
}
