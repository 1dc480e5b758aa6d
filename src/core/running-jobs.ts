/** Finds a job that another `Leases` instance of this process is running. Only a warning depends on it. */
import type { Clock } from '../runtime/environment.js'
import type { ActiveLease } from './active-lease.js'
import type { AcquireRequest } from './options.js'

/** By clock, because each simulated process has its own. */
const running = new WeakMap<Clock, Map<string, { readonly lease: ActiveLease; readonly label: string }>>()

/** Call this when the work of a job begins under the lease. */
export function markAsJob(lease: ActiveLease, kind: 'once' | 'schedule', { options, label }: AcquireRequest): void {
  lease.job = kind
  if (!lease.isHeld) return
  const { clock } = options.environment
  const jobs = running.get(clock) ?? new Map()
  running.set(clock, jobs.set(lease.key, { lease, label }))
  lease.addEndListener(() => jobs.get(lease.key)?.lease === lease && jobs.delete(lease.key))
}

/** The job may use another store or namespace, so its label must match that of the holder, if the store names one. */
export function runningJob(clock: Clock, key: string, holder: string | undefined): ActiveLease | undefined {
  const job = running.get(clock)?.get(key)
  return job && (holder ?? job.label) === job.label ? job.lease : undefined
}
