/** Reads `holdfast_job_last_run_failed` from the replicas of a fleet. */
import { JOBS } from '../../../src/jobs/shared.js'

export const gaugesOf = ({ leases }): Map<string, number> =>
  new Map(
    leases[JOBS].health().flatMap(({ key, hasLastRunFailed: value }) => (value === undefined ? [] : [[key, +value]])),
  )

export const gaugeOf = (replica, key = 'job'): number | undefined => gaugesOf(replica).get(key)

/** The documented query, `min by (key)`, over the replicas that are alive. */
export function minByKey(replicas): number | undefined {
  const values = replicas.filter(({ isAlive }) => isAlive).flatMap((replica) => gaugeOf(replica) ?? [])
  return values.length > 0 ? Math.min(...values) : undefined
}
