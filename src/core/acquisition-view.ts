import type { Key, Store } from '../store.js'
import type { LeaseOrigin } from './active-lease.js'
import type { AcquireRequest } from './options.js'

/** What the helpers of an `Acquisition` can read of it. */
export interface AcquisitionView extends LeaseOrigin {
  readonly store: Store
  readonly key: Key
  readonly request: AcquireRequest
  /** When the call began, and when its `waitMs` ends. */
  readonly startedAt: number
  readonly endsAt: number
  /** The number of attempts so far, and when the latest was sent. */
  readonly attempts: number
  readonly attemptedAt: number
  now(): number
}
