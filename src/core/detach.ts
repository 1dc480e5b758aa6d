import { LeaseError } from '../errors.js'
import type { HeldRef, Store } from '../store.js'
import { forAudience, optionName } from '../util/message-style.js'
import { STORES_WITH } from '../util/stores-with.js'
import { encodeToken } from './detach-token.js'
import type { Dispatcher } from './dispatcher.js'
import { checkTtl } from './long-ttl.js'
import type { ResolvedAcquireOptions } from './options.js'
import { callStore } from './store-call.js'

export function requireAdoption(store: Store): asserts store is Store & Required<Pick<Store, 'adopt'>> {
  if (store.traits.detachable && store.adopt) return
  const cause = store.traits.detachable ? 'it has no adopt method' : 'traits.detachable is false'
  throw new LeaseError(
    'ERR_LEASE_UNSUPPORTED',
    `${store.name} cannot pass a lease to another process (${cause}); use ${forAudience(STORES_WITH.expiry)}`,
  )
}

export function checkDetachable(store: Store, options: ResolvedAcquireOptions): void {
  requireAdoption(store)
  // Nobody renews a detached lease, so the store must support its whole TTL.
  checkTtl({ ttlMs: options.requestedTtlMs, lockDelayMs: options.lockDelayMs }, store, false)
  if (options.minHoldMs > 0)
    throw new RangeError(`cannot detach a lease with ${optionName('minHoldMs')}: the adopter could release it early`)
}

/** Makes the store forget its local state for the lease, and returns the token. Renewals must have ended. */
export async function createToken(dispatcher: Dispatcher, held: HeldRef, callTimeoutMs: number): Promise<string> {
  const send = dispatcher.store.detach?.bind(dispatcher.store, held)
  const action = `detach ${JSON.stringify(held.key.name)}`
  // The store may first have to wait for calls of its own.
  const state = send ? await callStore(dispatcher, { action, timeoutMs: 2 * callTimeoutMs, send }) : ''
  return encodeToken({ ...held, state })
}
