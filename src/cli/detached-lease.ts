/**
 * Renews and releases the lease in `HOLDFAST_OWNER`. Unlike `leases.adopt()`, this keeps the owner token, so that the
 * shell's variables stay valid.
 */

import { deadlineOf } from '../core/deadline.js'
import { type DetachedLease, decodeToken } from '../core/detach-token.js'
import { dispatcherFor } from '../core/dispatcher.js'
import { checkTtl, type RequestedTtl } from '../core/long-ttl.js'
import { droppedTableHint, lateResponseError, unavailableError } from '../core/messages.js'
import { DEFAULTS } from '../core/options.js'
import { callStore } from '../core/store-call.js'
import { systemEnvironment } from '../runtime/environment.js'
import type { CallOptions, RenewOutcome, Store } from '../store.js'
import { STORES_WITH } from '../util/stores-with.js'
import { asUsage, CliError, EXIT, usageError } from './exit.js'
import { print } from './output/output.js'
import { has, type Parsed } from './parser/args.js'
import { describeStore, type Target } from './stores/target.js'

const CALL_TIMEOUT_MS = 3_000

type Result = RenewOutcome | { readonly kind: 'released' }

/** @throws CliError (exit 64) unless the store can keep the lease without a process. */
export function assertDetachable(store: Store, durations: RequestedTtl): void {
  if (!store.traits.detachable) throw unsupportedError(store)
  asUsage(() => checkTtl(durations, store, false))
}

const unsupportedError = ({ name }: Store): CliError =>
  usageError(
    `acquire, renew and release are not supported on ${name}, whose locks end with their session; ` +
      `use holdfast run, or ${STORES_WITH.expiry.cli}`,
  )

/** Reads the variables and checks that they are for this key. Messages never quote them. */
export function readToken(name: string, { namespace = DEFAULTS.namespace }: Target): DetachedLease {
  const { HOLDFAST_OWNER: token, HOLDFAST_FENCE: fence } = process.env
  const remedy = 'export the variables that holdfast acquire printed for this key'
  let lease: DetachedLease
  try {
    lease = decodeToken(token)
  } catch {
    throw usageError(`HOLDFAST_OWNER is ${token ? 'not a valid token' : 'not set'}; ${remedy}`)
  }
  if (lease.key.name !== name) throw usageError(`HOLDFAST_OWNER is for ${JSON.stringify(lease.key.name)}; ${remedy}`)
  if (lease.key.namespace !== namespace)
    throw usageError(`HOLDFAST_OWNER is for namespace ${JSON.stringify(lease.key.namespace)}; pass it as --namespace`)
  if (fence && fence !== String(lease.fence))
    throw usageError(`HOLDFAST_FENCE and HOLDFAST_OWNER are from different leases; ${remedy}`)
  return lease
}

export async function renewDetached(store: Store, lease: DetachedLease): Promise<Result> {
  const { clock } = systemEnvironment()
  const action = `renew ${JSON.stringify(lease.key.name)}`
  const sentAt = clock.now()
  const outcome = await attach(store, lease, action)
  if (outcome.kind === 'lost') return outcome
  await request(store, action, async (call) => store.detach?.({ ...lease, fenceFloor: 0n }, call))
  if (clock.now() >= deadlineOf(sentAt, outcome.ttlMs, DEFAULTS))
    throw unavailableError(store, action, lateResponseError())
  return outcome
}

/** Also releases a revoked lease, which would otherwise block the key until it expires. */
export async function releaseDetached(store: Store, lease: DetachedLease): Promise<Result> {
  const action = `release ${JSON.stringify(lease.key.name)}`
  const outcome = await attach(store, lease, action)
  const keepMs = outcome.kind === 'lost' ? lease.lockDelayMs : 0
  await request(store, action, ({ signal }) => store.release(lease, { signal, keepMs }))
  return outcome.kind === 'lost' ? outcome : { kind: 'released' }
}

/** Restarts the TTL and gives the store the local state that it needs for the lease. */
function attach(store: Store, lease: DetachedLease, action: string): Promise<RenewOutcome> {
  const send = store.adopt?.bind(store, { ...lease, newOwner: lease.owner, life: 'outlives-process', fenceFloor: 0n })
  if (!send) throw unsupportedError(store)
  return request(store, action, send)
}

const request = <T>(store: Store, action: string, send: (call: CallOptions) => Promise<T>): Promise<T> =>
  callStore(dispatcherFor(store, systemEnvironment().clock), { action, send, timeoutMs: CALL_TIMEOUT_MS, retries: 2 })

/** Prints the result with `--json`. @throws CliError (exit 76) if the lease was lost. */
export async function reportResult(
  parsed: Parsed,
  target: Target,
  store: Store,
  { key, fence }: DetachedLease,
  result: Result,
): Promise<number> {
  const data = {
    namespace: key.namespace,
    key: key.name,
    fence: String(fence),
    outcome: result.kind,
    ...(result.kind === 'renewed' && { ttlMs: result.ttlMs }),
    ...(result.kind === 'lost' && { reason: result.reason }),
  }
  if (has(parsed, 'json')) await print(`${JSON.stringify(data)}\n`)
  if (result.kind !== 'lost') return EXIT.ok
  const cause = result.reason === 'revoked' ? 'it was revoked' : 'it expired, was released or is in another store'
  throw new CliError(
    `the lease on ${JSON.stringify(key.name)} (fence ${fence}) is not held: ${cause} ${describeStore(target)}` +
      `${droppedTableHint(store.name, result.reason)}; stop the work that depends on it`,
    { exitCode: EXIT.lost },
  )
}
