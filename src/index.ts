export type { AdoptOptions } from './core/adopt.js'
export type { LeaseEvent, LeaseEventType, Observe } from './core/events.js'
export type { Lease, ReleaseResult } from './core/lease.js'
export { createLeases, type Leases } from './core/leases.js'
export { type AcquireOptions, DEFAULTS, type LeasesOptions, type TryAcquireOptions } from './core/options.js'
export {
  AcquireTimeoutError,
  FenceScopeError,
  LeaseError,
  LeaseLostError,
  StaleFenceError,
  StoreError,
  StoreUnavailableError,
  StoreUnsafeError,
} from './errors.js'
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
