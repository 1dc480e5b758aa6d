/** The names of the faults that leases cannot tolerate. */
export const ASSUMPTIONS = ['clock-jump', 'failover', 'pause', 'restart'] as const
/** A safety assumption that can be broken deliberately, to test which guarantees remain. */
export type Assumption = (typeof ASSUMPTIONS)[number]

/** The names of the features that clients can use instead of plain leases. */
export const WORKLOADS = ['election', 'once', 'semaphore', 'burst', 'handoff'] as const
export type Workload = (typeof WORKLOADS)[number]

/** The configuration that schedules are generated for. */
export interface Setting {
  readonly members: number
  readonly memory: 'kept' | 'lost'
  readonly breaks?: Assumption
  /** By default, each client acquires and releases one key. */
  readonly workload?: Workload
}

// Every schedule is long enough for several holders, and short enough to run thousands of schedules.
export const TTL_MS = 1_000
export const HEALS_AT = 3_500
export const CLIENTS = 3
