/** The record of a run. Times are milliseconds on the host's monotonic clock. */
import type { FaultName, Workload } from './names.js'

export const WORKERS = 3

export const CHECKS = {
  exclusion: 'No two leases on a key are valid at once',
  fences: 'Fencing tokens increase',
  updates: 'The fenced resource loses no acknowledged update',
  once: 'No slot runs twice',
  progress: 'Work resumes after each fault',
  cleanup: 'No lease, socket or timer is left behind',
  errors: 'No worker crashes or gets an undocumented error',
} as const
/** What the service workload also requires in each judged period. */
export const SERVICE_CHECKS = {
  calls: '99% of the calls on free keys succeed',
  slots: 'No slot is missed',
  leader: 'There is a leader',
  holders: 'No healthy holder loses its lease',
  turns: 'Every waiter gets a turn',
} as const
export const SCHEDULE_CHECKS = {
  starts: 'Every planned time with a healthy period starts',
  reports: 'Every other planned time is reported',
} as const
export const READ_WRITE_CHECKS = {
  readers: 'Readers overlap',
  writers: 'Continuous readers do not starve a writer',
} as const
export const THREAD_CHECKS = {
  heartbeat: 'A blocked holder keeps its lease until maxBlockedMs, and then loses it',
} as const
export type CheckName = keyof (typeof CHECKS &
  typeof SERVICE_CHECKS &
  typeof SCHEDULE_CHECKS &
  typeof READ_WRITE_CHECKS &
  typeof THREAD_CHECKS)

/** The period in which a worker was entitled to rely on a lock. */
export interface Hold {
  readonly worker: number
  readonly workload: Workload
  readonly key: string
  readonly fence: bigint | null
  readonly slot: number | undefined
  /** Set for a reader, which has no token. */
  readonly isShared?: boolean
  /** Set for a reader with `fencedReads`. */
  readonly readFence?: bigint | undefined
  /** When the successful request was sent, estimated from the first deadline. */
  readonly requestedAt: number
  readonly from: number
  /** The deadline, or the time of the release, loss or kill if that was earlier. */
  until: number
  state: 'open' | 'released' | 'lost' | 'killed'
  /** Set if the store said before the deadline that it no longer had the lease. */
  readonly wasDropped?: boolean
}

/** Returns whether two holds must not be valid at once. */
export const conflicts = (a: Hold, b: Hold): boolean => a.key === b.key && !(a.isShared && b.isShared)

/** A read-modify-write of both resources. The unfenced one accepts every write. */
export interface Write {
  readonly hold: Hold
  readonly at: number
  /** `lost` means acknowledged, but missing from the final value. `none` means that the holder had no token. */
  fenced: 'kept' | 'lost' | 'rejected' | 'none'
  unfenced: 'kept' | 'lost'
}

/** One fault and the recovery from it. */
export interface Cycle {
  readonly fault: FaultName
  /** The hold that was current when the fault was injected. */
  readonly hold: Hold
  /** The affected worker, or `null` for a server fault. */
  readonly worker: number | null
  readonly from: number
  /** When the fault ended, or only its lasting part remained. */
  healedAt: number
  /** When the lasting part was removed, or recovery under it had been checked. */
  lastedUntil?: number
  /** Set when an isolated primary has been replaced. */
  partition?: Partition
}

export interface Partition {
  /** The workers that reach only the old primary's side, and only the other side. */
  readonly isolated: number
  readonly majority: number
  /** When the harness saw the new primary. */
  readonly promotedAt: number
  /** Until then, the old primary may grant leases to the worker that reaches both sides. */
  readonly oldGrantsUntil: number
}

/** Returns the first grant of the isolated holder's key that the old primary cannot have made. */
export const nextByNewPrimary = (holds: readonly Hold[], cycle: Cycle, partition: Partition): Hold | undefined =>
  nextGrant(
    holds.filter(({ worker, from }) => {
      if (worker === partition.isolated) return false
      return worker === partition.majority || from < cycle.hold.until || from > partition.oldGrantsUntil
    }),
    cycle,
  )

export const hitHolder = ({ hold, worker, from }: Cycle): boolean =>
  (worker === null || worker === hold.worker) && hold.from <= from && from <= hold.until

/** Returns the first grant after a fault that its holder would have excluded. */
export const nextGrant = (holds: readonly Hold[], cycle: Cycle): Hold | undefined =>
  holds.find((hold) => hold.from > cycle.from && conflicts(hold, cycle.hold))

/** A period in which an assumption of the store was broken, so that it does not promise these checks. */
export interface Waiver {
  readonly fault: FaultName
  readonly checks: readonly CheckName[]
  readonly from: number
  until: number
  /** An overlap that lasts beyond this time is not waived. */
  overlapsUntil?: number
}

/** A call of the service workload that does not wait: on a key that is used only once, or for a slot of the job. */
export interface Call {
  readonly worker: number
  readonly slot: number | undefined
  readonly at: number
  /** `Infinity` until the worker has answered. */
  endedAt: number
  /** Why the work did not run, or `null` if it did. */
  failure: string | null
}

/** A period in which the service must work. */
export interface Period {
  /** The fault that preceded it. */
  readonly fault: FaultName | null
  readonly from: number
  until: number
  /** A key that the fault blocks, and since when. From then on, no other lease may be lost. */
  readonly blocked?: { readonly key: string; readonly from: number } | undefined
  /** The longest and the mean delay of the coordinator's timers. They show whether the machine was overloaded. */
  stallMs: number
  lagMs: number
}

export interface ServiceRecord {
  /** The time allowed after a fault, without any grace period. */
  readonly recoveryMs: number
  /** How long a call or the wait for a turn may take. */
  readonly waitLimitMs: number
  readonly calls: Call[]
  readonly periods: Period[]
}

export interface Span {
  readonly from: number
  readonly until: number
}

/** What the schedule workload expects, and what holdfast has reported. Planned times are on the wall clock. */
export interface JobRecord {
  readonly periodMs: number
  /** How long a window must be healthy without a break, for its planned time to be required to start. */
  readonly healthyMs: number
  /** Converts a planned time to the host's clock, when added to it. */
  readonly offsetMs: number
  /** When the replicas were running. */
  readonly running: { readonly from: number; until: number }[]
  /** When a fault may have kept the store or the key from every replica. */
  readonly outages: Span[]
  /** The latest outcome that an event or the history gave for each planned time. */
  readonly reports: Map<number, string>
  /** The planned times that are judged, including both ends. Set at the end of the run. */
  judged: Span | null
}

export interface Anomaly {
  readonly check: CheckName
  readonly at: number
  readonly message: string
}

export interface Finding extends Anomaly {
  /** The fault outside the store's assumptions that explains the anomaly. Without one, it is a violation. */
  readonly waivedBy: FaultName | undefined
}

/** Returns the fault that waived `check` at some time between `from` and `until`, for an overlap up to `endedAt`. */
export type FindWaiver = (check: CheckName, from: number, until: number, endedAt?: number) => FaultName | undefined

export class History {
  startedAt = 0
  endedAt = 0
  /** The faults that were selected and are available. */
  plannedFaults: readonly FaultName[] = []
  readonly holds: Hold[] = []
  readonly writes: Write[] = []
  readonly cycles: Cycle[] = []
  readonly waivers: Waiver[] = []
  /** The anomalies that were observed directly. The others are computed from the holds and writes. */
  readonly anomalies: Anomaly[] = []
  /** Set by the service workload. */
  service: ServiceRecord | null = null
  /** Set by the schedule workload. */
  job: JobRecord | null = null
  /** Set by the read-write workload: how long each writer waited that arrived among continuous readers. */
  writerWaitsMs: number[] | null = null
  /** Set if the workers use the heartbeat thread or the standby thread. */
  maxBlockedMs: number | null = null
  /** Failovers that no fault requested, for example because the machine was overloaded. */
  unplannedFailovers = 0
  /** Why the run ended before its final checks, if it did. */
  incomplete: string | null = null
  /** The last store error of any worker, unless a lease has been granted since. */
  storeError: string | null = null
}

export const workerName = (index: number): string => `worker ${index + 1}`
