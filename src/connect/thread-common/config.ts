import type { QuorumOptions } from '../../stores/quorum.js'
import type { AllowUndefined } from '../../util/allow-undefined.js'
import type { StoreDescription } from '../store-url.js'

export const DEFAULT_MAX_BLOCKED_MS = 60_000

/** What a heartbeat thread or a standby thread needs in order to open a store and renew its leases. */
export interface ThreadConfig {
  readonly members: readonly StoreDescription[]
  readonly quorum: AllowUndefined<QuorumOptions>
  readonly maxBlockedMs: number
}
