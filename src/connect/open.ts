/** Opens one store, or a quorum of several. */
import type { Store } from '../store.js'
import type { QuorumOptions } from '../stores/quorum.js'
import type { AllowUndefined } from '../util/allow-undefined.js'
import { forAudience } from '../util/message-style.js'
import type { OpenOptions } from './adapter.js'
import { InputError } from './input-error.js'
import { adapterFor, type StoreDescription } from './store-url.js'

export function validateQuorum(members: readonly StoreDescription[], allowFewer: boolean): void {
  const seen = new Set<string>()
  for (const { serverId, name } of members.map((member) => adapterFor(member).quorumMember(member))) {
    if (seen.has(serverId))
      throw new InputError(
        `${name} was given twice and would have two votes; use a separate server for each quorum member`,
      )
    seen.add(serverId)
  }
  if (members.length < 3 && !allowFewer) {
    const option = forAudience({ cli: '--allow-fewer', library: '{ quorum: { allowFewer: true } }' })
    throw new InputError(
      `a quorum of two stores is unavailable if either one fails; use one or three stores, or pass ${option}`,
    )
  }
}

/** Stores connect on first use, so a failure here leaves nothing to close. */
export async function openMembers(
  members: readonly StoreDescription[],
  options: OpenOptions,
  quorum: AllowUndefined<QuorumOptions>,
): Promise<Store> {
  const stores = await Promise.all(members.map((member) => adapterFor(member).open(member, options)))
  const [only] = stores
  if (only && stores.length === 1) return only
  // A quorum's renewal acquires the votes that it lacks, and the holder would not know that it must release those.
  if (options.onlyRenews) for (const store of stores) store.acquire = async () => ({ kind: 'held', queued: false })
  const { quorumStore } = await import('../stores/quorum.js')
  return quorumStore(stores, quorum)
}
