/** The names of the faults that leases cannot tolerate. */
export const ASSUMPTIONS = ['clock-jump', 'failover', 'pause', 'restart'] as const
/** A safety assumption that can be broken deliberately, to test which guarantees remain. */
export type Assumption = (typeof ASSUMPTIONS)[number]

/** The names of the features that clients can use instead of plain leases. */
export const WORKLOADS = ['election', 'once', 'semaphore', 'burst', 'handoff'] as const

/** What the simulated clients do. */
export type Workload = (typeof WORKLOADS)[number]

/** The configuration that schedules are generated for. */
export interface Setting {
  readonly members: number
  readonly memory: 'kept' | 'lost'
  readonly breaks?: Assumption
  /** By default, each client acquires and releases one key. */
  readonly workload?: Workload
  /** Selects the `reentrant` workload, in place of `workload`. */
  readonly reentrant?: boolean
}

/** `Workload` is a closed union in the public API, so a setting selects `reentrant` with a field of its own. */
export const WORKLOAD_NAMES = [...WORKLOADS, 'reentrant'] as const
export type WorkloadName = (typeof WORKLOAD_NAMES)[number]

export const workloadOf = ({ workload, reentrant }: Setting): WorkloadName | undefined =>
  reentrant ? 'reentrant' : workload

// Every schedule is long enough for several holders, and short enough to run thousands of schedules.
export const TTL_MS = 1_000
export const HEALS_AT = 3_500
export const CLIENTS = 3
