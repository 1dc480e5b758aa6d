export type { AdoptOptions } from './core/adopt.js'
export type { LeaseEvent, LeaseEventType, Observe } from './core/events.js'
export type { JobFailure, RunSummary } from './core/jobs/archive/status.js'
export type { ClearHistoryOptions } from './core/jobs/clear.js'
export type { OperatorOptions, PauseOptions, TriggerOptions, TriggerResult } from './core/jobs/control/operations.js'
export type { JobPause, JobTrigger } from './core/jobs/control/status.js'
export type { StopOptions, StopResult } from './core/jobs/control/stop.js'
export type { JobEvent } from './core/jobs/history/events.js'
export type { JobProblem, JobRetry, JobRun, JobStatus, RunOutcome } from './core/jobs/history/status.js'
export type { OnceOptions, OnceResult } from './core/jobs/once.js'
export type { HistoryOptions } from './core/jobs/queries.js'
export type { JobReplicas, Replica } from './core/jobs/replicas/status.js'
export type { Lease, ReleaseResult } from './core/lease.js'
export { createLeases, Leases } from './core/leases.js'
export { type AcquireOptions, DEFAULTS, type LeasesOptions, type TryAcquireOptions } from './core/options.js'
export type { CloseOptions } from './core/patterns/drain.js'
export type { Election, ElectOptions } from './core/patterns/election.js'
export type { GroupWork, LeaseGroup } from './core/patterns/group.js'
export type { Leader, LeadersOptions } from './core/patterns/leaders.js'
export type { PermitGroup } from './core/patterns/permit-group.js'
export type { ReadWriteLock, ReadWriteOptions } from './core/patterns/read-write.js'
export type { Semaphore, SemaphoreOptions } from './core/patterns/semaphore.js'
export type { TryRunResult } from './core/patterns/try-run.js'
export type { Work } from './core/run.js'
export {
  AcquireTimeoutError,
  FenceScopeError,
  LeaseError,
  type LeaseErrorCode,
  LeaseLostError,
  StaleFenceError,
  StoreError,
  StoreUnavailableError,
  StoreUnsafeError,
} from './errors.js'
export type { TimerOptions } from './runtime/clock.js'
export {
  type Clock,
  type Environment,
  type HostClock,
  type Random,
  sleep,
  systemEnvironment,
  type Timer,
} from './runtime/environment.js'
export type * from './store.js'
export type { AllowUndefined } from './util/allow-undefined.js'
