/** What the coordinator, a worker and the lock implementation in it exchange. Times are on the host's clock. */
import type { Destination } from '../../../src/verification/faults/tcp-link.js'
import type { Hold } from '../history.js'
import type { Workload } from '../names.js'
import type { Versions } from '../resources.js'

export const SEMAPHORE_LIMIT = 2
export const LEADER_KEY = 'leader'

export interface WorkerConfig {
  readonly urls: readonly string[]
  readonly namespace: string
  readonly label: string
  readonly ttlMs: number
  /** The service workload keeps the library's default timeouts. */
  readonly isService?: boolean | undefined
  /** The time between the planned times of the schedule workload. It divides a minute. */
  readonly jobPeriodMs?: number | undefined
  /** Selects the heartbeat thread or, with `hasStandbyThread`, the standby thread. */
  readonly maxBlockedMs?: number | undefined
  readonly hasStandbyThread?: boolean | undefined
  /** Makes the worker also report each failed renewal, and the outcome of each release. */
  readonly reportsOutcomes?: boolean | undefined
}

/** Which lease the read-write workload asks for. */
export type Side = 'read' | 'write'

/** A lock as its holder sees it. A `Lease` is one. */
export interface Grant {
  readonly key: string
  /** `null` if the implementation has no fencing tokens. */
  readonly fence: bigint | null
  /** How much longer the holder may rely on the lock: `Infinity` if there is no deadline, and 0 after a loss. */
  readonly remainingMs: number
  /** Aborts when the holder is notified of a loss. */
  readonly signal: AbortSignal
}

/** The critical section. `slot` identifies work that must run at most once. */
export type Section = (grant: Grant, slot?: number) => Promise<void>

/** The lock implementation under test. */
export interface LockClient {
  /** Acquires the lock, awaits `section` and releases the lock. It may give up, and must once `signal` aborts. */
  attempt(workload: Workload, section: Section, signal: AbortSignal, side: Side): Promise<unknown>
  /** Whether the implementation documents this error as a result of faults. */
  isExpected(error: unknown): boolean
  isLocked(key: string): Promise<boolean>
  /** Does the work that the service workload adds to the `lease` workload. */
  serve?(instruction: ServiceInstruction): Promise<void>
  close(): Promise<void>
}

export type ServiceInstruction =
  /** Start or stop campaigning for the leader's key, and holding a key of the worker's own. */
  | { readonly type: 'campaign'; readonly isOn: boolean }
  | { readonly type: 'call'; readonly id: number; readonly key: string; readonly slot: number | undefined }

export type Instruction =
  | ServiceInstruction
  | { readonly type: 'start'; readonly config: WorkerConfig; readonly proxyPort: number }
  /** Without a side, the worker chooses one for each attempt. */
  | { readonly type: 'workload'; readonly workload: Workload | null; readonly side?: Side | undefined }
  /** Check validity now, and not again before the write. */
  | { readonly type: 'check'; readonly hold: number }
  /** Block the event loop until a byte arrives on stdin. */
  | { readonly type: 'block' }
  /** The result of the read. The coordinator delays it to decide how long the lock is held. */
  | { readonly type: 'read'; readonly hold: number; readonly versions: Versions }
  | { readonly type: 'written' }
  | { readonly type: 'inspect'; readonly keys: readonly string[] }
  | { readonly type: 'close' }

/** Where a connection to the proxy was meant to go. Each thread writes it to `ROUTES_FD` as a line of JSON. */
export interface Route {
  readonly clientPort: number
  readonly destination: Destination
}
export const ROUTES_FD = 4

export type WorkerEvent =
  | { readonly type: 'running'; readonly workload: Workload | null; readonly side: Side | undefined }
  /** Also requests the read. */
  | {
      readonly type: 'acquired'
      readonly hold: number
      readonly workload: Workload
      readonly key: string
      readonly fence: bigint | null
      readonly slot: number | undefined
      readonly isShared: boolean
      readonly at: number
      readonly deadline: number
    }
  /** These two surround each call of the workload, whether or not it acquires a lease. */
  | { readonly type: 'calling'; readonly key: string; readonly at: number }
  | { readonly type: 'returned'; readonly at: number; readonly hasFailed: boolean }
  | { readonly type: 'renewed'; readonly deadline: number }
  | { readonly type: 'renewal-failed'; readonly key: string; readonly fence: bigint; readonly at: number }
  | {
      readonly type: 'released'
      readonly key: string
      readonly outcome: 'released' | 'lost' | 'unknown'
      readonly at: number
    }
  | { readonly type: 'checked' }
  | { readonly type: 'write'; readonly versions: Versions; readonly at: number }
  | { readonly type: 'ended'; readonly at: number; readonly lost: boolean }
  /** The current state of a lease that is held outside the critical section. */
  | { readonly type: 'held'; readonly id: number; readonly hold: Omit<Hold, 'worker' | 'requestedAt'> }
  | { readonly type: 'answered'; readonly id: number; readonly at: number; readonly failure: string | null }
  /** What an event or the history says about `count` consecutive planned times, of which `slot` is the latest. */
  | { readonly type: 'reported'; readonly slot: number; readonly count: number; readonly outcome: string }
  /** The machine did not let the worker run in this period. */
  | { readonly type: 'stalled'; readonly from: number; readonly until: number }
  | { readonly type: 'warning'; readonly at: number; readonly code: string; readonly message: string }
  | { readonly type: 'locked'; readonly keys: readonly string[] }
  | { readonly type: 'store-error'; readonly message: string }
  | { readonly type: 'error'; readonly message: string; readonly expected: boolean }
