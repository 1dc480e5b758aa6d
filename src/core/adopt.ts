import { AsyncResource } from 'node:async_hooks'
import { LeaseLostError } from '../errors.js'
import type { CallOptions, LossReason, RenewOutcome } from '../store.js'
import type { AllowUndefined } from '../util/allow-undefined.js'
import { deferred } from '../util/async.js'
import { quoteInput } from '../util/redact.js'
import * as check from '../util/validate.js'
import { ActiveLease } from './active-lease.js'
import { Owner } from './attempt.js'
import { requireAdoption } from './detach.js'
import { type DetachedLease, decodeToken } from './detach-token.js'
import { droppedTableHint, lateResponseError, unavailableError } from './messages.js'
import { type AcquireRequest, describeUnknownOption, type TryAcquireOptions } from './options.js'
import type { Registry } from './registry.js'
import type { OptionsResolver } from './resolve-options.js'
import { callStore } from './store-call.js'
import { invalidResponseError, isValidGrant } from './store-errors.js'
import { warnOfShortTtl } from './ttl-monitor.js'

export const ADOPT_OPTIONS = ['ttlMs', 'label', 'heartbeat', 'maxHoldMs', 'life'] as const

/** The options of `adopt()`. `ttlMs` defaults to the TTL of the detached lease. */
export type AdoptOptions = Pick<TryAcquireOptions, (typeof ADOPT_OPTIONS)[number]>

/** Takes over a detached lease under a new owner token. */
export async function adopt(
  registry: Registry<ActiveLease>,
  resolver: OptionsResolver,
  token: string,
  given: AllowUndefined<AdoptOptions>,
): Promise<ActiveLease> {
  const { dispatcher } = registry
  const { clock } = dispatcher
  const store: typeof dispatcher.store = dispatcher.store
  const detached = decodeToken(token)
  requireAdoption(store)
  const { options, label } = resolveRequest(resolver, detached, given)
  warnOfShortTtl(options, store.traits)
  const { life, fenceFloor, callTimeoutMs } = options
  const durations = { ttlMs: options.ttlMs, lockDelayMs: options.lockDelayMs + options.extraTtlMs }
  const owner = new Owner(detached.key, options.environment.random.id())
  const action = `adopt ${JSON.stringify(detached.key.name)}`
  // This may be a worker's first request, which also connects. A shorter TTL must not leave too little time for that.
  const originalTimeoutMs = resolver.resolve('try', { ttlMs: detached.ttlMs }).options.callTimeoutMs
  const timeoutMs = Math.max(callTimeoutMs, Math.min(originalTimeoutMs, Math.floor(options.ttlMs / 2)))
  let attempts = 0
  let sentAt = 0
  const send = (call: CallOptions): Promise<RenewOutcome> => {
    // Any of the requests may have been the one that set the TTL.
    if (attempts++ === 0) sentAt = clock.now()
    const adoption = { ...detached, ...durations, newOwner: owner.owner, label, life, fenceFloor }
    registry.remoteHeartbeat?.expectGrant?.(adoption, options)
    return store.adopt(adoption, call)
  }
  let cancellation: { readonly reason: unknown } | undefined
  let lease: ActiveLease | undefined
  const ended = deferred()
  const registration = registry.adoptions.push({
    ended: ended.promise.then(() => lease),
    cancel(reason) {
      cancellation = { reason }
    },
  })
  try {
    const outcome = await callStore(dispatcher, { action, timeoutMs, retries: 2, send })
    if (cancellation) throw cancellation.reason
    if (outcome?.kind === 'lost') throw refusedError(store.name, detached, outcome.reason)
    if (outcome?.kind !== 'renewed' || !isValidGrant(outcome) || outcome.fence !== detached.fence)
      throw unavailableError(store, action, invalidResponseError('adopt', outcome))
    const { ttlMs, fence } = outcome
    const deadline = registry.deadlineOf(owner, sentAt, ttlMs, options)
    const receivedAt = clock.now()
    if (receivedAt >= deadline) throw unavailableError(store, action, lateResponseError())
    const localKey = registry.reference(detached.key.name)
    const origin = { registry, options, localKey, keepAlive: false, context: new AsyncResource('HoldfastLease') }
    lease = new ActiveLease(origin, owner, { sentAt, receivedAt, ttlMs, fence, waitedMs: 0, attempts })
    return lease
  } catch (error) {
    registry.retire(owner, callTimeoutMs)
    throw error
  } finally {
    registration.remove()
    ended.resolve()
  }
}

function resolveRequest(
  resolver: OptionsResolver,
  detached: DetachedLease,
  given: AllowUndefined<AdoptOptions>,
): AcquireRequest {
  check.knownOptions('adopt', given, ADOPT_OPTIONS, describeUnknownOption)
  check.key(detached.key.name)
  // Resolving without a heartbeat rejects a TTL that this store would have to split.
  const { options } = resolver.resolve('try', { ttlMs: detached.ttlMs, heartbeat: false })
  const original = { namespace: detached.key.namespace, lockDelayMs: detached.lockDelayMs }
  for (const name of ['namespace', 'lockDelayMs'] as const) {
    if (options[name] === original[name]) continue
    throw new RangeError(
      `cannot adopt ${quoteInput(detached.key.name)}: it was acquired with ${name} ` +
        `${JSON.stringify(original[name])}, but this Leases instance uses ${JSON.stringify(options[name])}`,
    )
  }
  const { ttlMs = detached.ttlMs } = given
  return resolver.resolve('try', { ...given, ttlMs })
}

function refusedError(storeName: string, { key, fence }: DetachedLease, reason: LossReason): LeaseLostError {
  const cause = reason === 'revoked' ? 'it was revoked' : 'it was already adopted, has expired or is in another store'
  const message = `could not adopt the lease on ${JSON.stringify(key.name)} (fence ${fence}): ${cause}`
  return new LeaseLostError(message + droppedTableHint(storeName, reason), {
    key: key.name,
    fence,
    reason,
    heldForMs: 0,
    lateByMs: 0,
  })
}
