/**
 * A promoted replica may lack the newest leases of its former primary, whose holders are still working. A store
 * therefore grants no free key until those leases have ended. It goes on renewing the leases that it has.
 */
import type { Claim } from '../../store.js'
import { HISTORY_SUFFIX, JOB_RECORD_KEY } from '../../util/reserved-names.js'
import { isTrial, skipsGrace } from '../../util/trial.js'
import { graceAdvice, graceRefusal, type NotReady } from './grace-advice.js'

/**
 * The lost leases are unknown, so the longest terms that the store has recorded, or else the caller's, stand for theirs
 * within these limits.
 */
export const PROMOTION_WAIT = { minMs: 10_000, maxMs: 30_000, marginMs: 1_000 } as const

/** Every caller waits this long, so a store records only a longer wait. */
export const SHORTEST_WAIT_MS = PROMOTION_WAIT.minMs + PROMOTION_WAIT.marginMs
export const LONGEST_WAIT_MS = PROMOTION_WAIT.maxMs + PROMOTION_WAIT.marginMs

/** A holder that can reach the new primary then learns within the wait that its lease is gone, whatever its TTL. */
export const PROMOTION_TUNING = { maxRenewEveryMs: PROMOTION_WAIT.minMs } as const

/** Returns the wait that a lease with these terms needs. */
export function promotionWaitMs({ ttlMs, lockDelayMs }: Pick<Claim, 'ttlMs' | 'lockDelayMs'>): number {
  const { minMs, maxMs, marginMs } = PROMOTION_WAIT
  return Math.min(Math.max(ttlMs + lockDelayMs, minMs), maxMs) + marginMs
}

/** The server checks every write under such a lease, and no guard sees its token. */
export const isOnJobRecords = ({ key, label }: Claim): boolean =>
  label === HISTORY_SUFFIX && JOB_RECORD_KEY.test(key.name)

/**
 * The wait that one claim needs. A lease on a job's records has none, so that a running job can record its end. No work
 * runs under a trial, so its TTL must not be recorded.
 */
export function claimWaitMs(claim: Claim): number {
  if (skipsGrace(claim) || isOnJobRecords(claim)) return 0
  return isTrial(claim) ? SHORTEST_WAIT_MS : Math.ceil(promotionWaitMs(claim))
}

/**
 * No server dates a promotion exactly, so the wait may count from when a client first noticed it. That can be a nightly
 * job, hours later, which must not fail for it.
 */
export function promotionRefusal(leftMs: number): NotReady {
  const cause = 'the server was promoted from a replica, and may lack leases that are still held'
  const why = `${cause}. ${graceAdvice('docs/stores/README.md#after-a-promotion')}`
  return { ...graceRefusal({ why, cause }, leftMs), waitOut: true }
}
