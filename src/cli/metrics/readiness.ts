import { historyRecord } from '../../jobs/history/format.js'
import { JOBS } from '../../jobs/shared.js'
import type { Leases } from '../../leases.js'
import { within } from '../../util/within.js'

/** A probe of Kubernetes waits for one second by default. */
const ANSWER_WITHIN_MS = 500
/** No history is written for this key, and the lease on a history appears in no list or metric. */
const TRIAL_KEY = 'holdfast-ready'

/** A server can accept the password of an account that has no privileges, so connecting proves too little. */
async function takeTrialLease(leases: Leases): Promise<boolean> {
  const { sideRecords, host } = leases[JOBS]
  const locked = await sideRecords.acquire(historyRecord(TRIAL_KEY), host.options.resolve('try').options)
  await locked.read().finally(() => sideRecords.release(locked))
  return true
}

/**
 * Returns a function that tells whether the store has ever accepted this process. A later outage affects every replica
 * alike, so it is no reason to take one out of service.
 */
export function watchReadiness(leases: Leases, trial = takeTrialLease): () => Promise<boolean> {
  const { clock } = leases[JOBS]
  let isReady = false
  let probing: Promise<void> | undefined
  leases.observe((event) => {
    if (event.type === 'attempt' && (event.outcome === 'granted' || event.outcome === 'held')) isReady = true
  })
  const probe = async (): Promise<void> => {
    if (await trial(leases).catch(() => false)) isReady = true
    probing = undefined
  }
  return async () => {
    if (isReady) return true
    probing ??= probe()
    await within(clock, ANSWER_WITHIN_MS, probing)
    return isReady
  }
}
