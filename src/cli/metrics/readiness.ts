import { JOBS } from '../../core/jobs/history/jobs.js'
import { within } from '../../core/jobs/history/within.js'
import type { Leases } from '../../core/leases.js'
import type { Store } from '../../store.js'

/** A probe of Kubernetes waits for one second by default. */
const ANSWER_WITHIN_MS = 500
const PROBE_TIMEOUT_MS = 30_000

/**
 * Returns a function that tells whether the store has ever accepted this process. A later outage affects every replica
 * alike, so it is no reason to take one out of service.
 */
export function watchReadiness(leases: Leases, store: Store): () => Promise<boolean> {
  const { clock } = leases[JOBS]
  let isReady = false
  let probing: Promise<void> | undefined
  leases.observe((event) => {
    if (event.type === 'attempt' && (event.outcome === 'granted' || event.outcome === 'held')) isReady = true
  })
  const probe = async (): Promise<void> => {
    const ended = new AbortController()
    const answer = store.probe({ signal: ended.signal, brief: true }).catch(() => undefined)
    const report = await within(clock, PROBE_TIMEOUT_MS, answer)
    ended.abort()
    if (report?.findings.every(({ level }) => level !== 'unsafe')) isReady = true
    probing = undefined
  }
  return async () => {
    if (isReady) return true
    probing ??= probe()
    await within(clock, ANSWER_WITHIN_MS, probing)
    return isReady
  }
}
