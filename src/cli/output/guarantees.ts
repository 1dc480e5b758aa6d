/** Describes the guarantees that follow from a store's traits, for `holdfast doctor`. */

import { formatExactDuration } from '../../connect/duration.js'
import { adapterFor, type StoreDescription } from '../../connect/store-url.js'
import type { StoreTraits } from '../../store.js'
import { minRunTtlMs } from '../run/plan.js'

const SCOPE = {
  process: 'within this process',
  host: 'among the processes of this host',
  network: 'among all clients of the store',
} as const

const EXPIRY = {
  'server-clock': "A lease expires after its TTL by the server's clock. A clock jump or data loss can end it early.",
  'host-clock': "A lease expires after its TTL by this host's clock.",
  session:
    "A lease ends with its holder's session: soon after the process dies, or a few seconds after the TTL if the " +
    'process hangs or its host becomes unreachable.',
} as const

const FENCES = {
  durable: 'Fencing tokens increase with each holder, even across restarts.',
  volatile: 'Fencing tokens increase with each holder; after data loss, only if the clock has not moved backwards.',
  none: 'There are no fencing tokens, so late writes from a previous holder cannot be detected.',
} as const

const REVOKE = {
  'refuses-renewal': 'An operator can revoke a lease, after which the holder cannot renew it.',
  asks: 'An operator can request a release, but an unresponsive holder keeps the lease.',
  'force-only': 'An operator can free a key only by force.',
} as const

/** Returns one description per guarantee. `supportsRun` is whether `holdfast run` can use the store. */
export function describeGuarantees(traits: StoreTraits, supportsRun: boolean): string[] {
  const order = traits.order === 'fifo' ? 'in arrival order' : 'in no guaranteed order'
  const wakeup = traits.wakeup === 'notify' ? 'are notified immediately' : 'poll the store'
  const runMinMs = minRunTtlMs()
  const forRun =
    supportsRun && traits.ttlMinMs < runMinMs ? ` (at least ${formatExactDuration(runMinMs)} for holdfast run)` : ''
  return [
    `One holder at a time, ${SCOPE[traits.scope]}.`,
    EXPIRY[traits.expiry],
    FENCES[traits.fencing],
    `Waiters are served ${order} and ${wakeup}.`,
    REVOKE[traits.revoke],
    `The TTL can range from ${formatExactDuration(traits.ttlMinMs)} ` +
      `to ${formatExactDuration(traits.ttlMaxMs)}${forRun}.`,
    ...(traits.longTtlMaxMs === undefined
      ? []
      : [
          `A longer TTL, up to ${formatExactDuration(traits.longTtlMaxMs)}, is accepted with a heartbeat, ` +
            `but the lease is still lost after ${formatExactDuration(traits.ttlMaxMs)} without a renewal.`,
        ]),
    ...(supportsRun
      ? []
      : ['Only the library can use this store: holdfast run needs leases that outlive a killed process.']),
  ]
}

/** Names the kind of locks in use, because clients of the other kind are invisible. */
export const describeLockKind = (members: readonly StoreDescription[]): string[] => [
  ...new Set(members.flatMap((member) => adapterFor(member).describeLockKind?.(member) ?? [])),
]
