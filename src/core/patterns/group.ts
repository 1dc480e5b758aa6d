import { onAbort } from '../../util/cancellation.js'
import * as check from '../../util/validate.js'
import type { ActiveLease } from '../active-lease.js'
import { Lease, type ReleaseResult } from '../lease.js'
import { lostWithResult } from '../messages.js'
import { ACQUIRE_OPTIONS, type AcquireOptions, checkCallOptions } from '../options.js'
import { attachReleaseError, callWork } from '../run.js'
import { acquire, leaseOrThrow, onCancel, type PatternHost } from './host.js'

/** Leases on several keys, acquired by `runAll()` or `acquireAll()`. */
export interface LeaseGroup extends AsyncDisposable {
  /** Aborts when any of the leases is lost. The others stay locked until the group is released. */
  readonly signal: AbortSignal
  /** Whether every lease is still valid. */
  readonly held: boolean
  /** Throws `LeaseLostError` unless `held`. */
  assertHeld(): void
  /** Returns the lease on one key, with its own fencing token. Throws a `RangeError` for a key outside the group. */
  get(key: string): Lease
  /** Releases every lease. The result is `lost` if any was lost, and otherwise `unknown` if any is unconfirmed. */
  release(): Promise<ReleaseResult>
}

export type GroupWork<T> = (group: LeaseGroup) => T | PromiseLike<T>

export async function acquireAll(
  host: PatternHost,
  keys: readonly string[],
  options: AcquireOptions = {},
): Promise<LeaseGroup> {
  checkCallOptions('acquireAll', options, ACQUIRE_OPTIONS)
  const leases = await acquireInOrder(host, keys, options, false)
  return createGroup(leases, () => Promise.all(leases.map((lease) => lease.release())).then(worstOf))
}

export async function runAll<T>(
  host: PatternHost,
  keys: readonly string[],
  options: AcquireOptions | undefined,
  work: GroupWork<T>,
): Promise<T> {
  const leases = await acquireInOrder(host, keys, options, true)
  let left: Promise<ReleaseResult[]> | undefined
  const leave = () => {
    left ??= leaveAll(host, leases)
    return left
  }
  const group = createGroup(leases, () => leave().then(worstOf))
  const finish = async () => {
    const outcome = await group.release()
    return { outcome, lease: leases[(await leave()).indexOf(outcome)] as ActiveLease }
  }
  let result: T
  try {
    result = await host.runner.enter(leases, () => callWork(leases.at(-1), work, group))
  } catch (error) {
    const { outcome, lease } = await finish()
    attachReleaseError(error, outcome, lease)
    throw error
  }
  const { outcome, lease } = await finish()
  if (outcome === 'lost') throw lostWithResult(lease.lost ?? lease.missingError(), result)
  return result
}

/** Sorts by UTF-16 code unit. Every process must use the same order, so it can never change or depend on a locale. */
function canonicalOrder(keys: readonly string[]): string[] {
  if (!Array.isArray(keys)) throw new TypeError(`keys must be an array, but got ${check.describeValue(keys)}`)
  if (keys.length === 0) throw new RangeError('keys must contain at least one key, but got an empty array')
  for (const key of keys) check.key(key)
  return [...new Set(keys)].sort()
}

/** With `forWork`, the leases keep the process running and may be shared with enclosing work. */
async function acquireInOrder(
  host: PatternHost,
  keys: readonly string[],
  options: AcquireOptions | undefined,
  forWork: boolean,
): Promise<ActiveLease[]> {
  const ordered = canonicalOrder(keys)
  const request = host.options.resolve('wait', options)
  request.signal?.throwIfAborted()
  const { clock } = host.settings.environment
  const endsAt = clock.now() + request.waitMs
  const cancelled = new AbortController()
  const { signal } = cancelled
  const cancel = (reason: unknown) => cancelled.abort(reason)
  const subscriptions = [onCancel(host, request.signal, cancel)]
  const leases: ActiveLease[] = []
  try {
    for (const key of ordered) {
      const next = { ...request, signal, waitMs: Math.max(Math.ceil(endsAt - clock.now()), 0) }
      const lease = (forWork && host.runner.join(key, next)) || leaseOrThrow(await acquire(host, key, next, forWork))
      leases.push(lease)
      subscriptions.push(onLoss(lease, cancel))
    }
    for (const lease of leases) lease.checkExpiry()
    signal.throwIfAborted()
    return leases
  } catch (error) {
    await leaveAll(host, leases)
    throw error
  } finally {
    for (const unsubscribe of subscriptions) unsubscribe()
  }
}

function createGroup(leases: readonly ActiveLease[], releaseAll: () => Promise<ReleaseResult>): LeaseGroup {
  const byKey = new Map(leases.map((lease) => [lease.key, new Lease(lease)]))
  const lost = new AbortController()
  const subscriptions = leases.map((lease) => onLoss(lease, (reason) => lost.abort(reason)))
  const release = () => {
    const released = releaseAll()
    for (const unsubscribe of subscriptions) unsubscribe()
    return released
  }
  return {
    get signal() {
      for (const lease of leases) lease.checkExpiry()
      return lost.signal
    },
    get held() {
      return [...byKey.values()].every((lease) => lease.held)
    },
    assertHeld() {
      for (const lease of byKey.values()) lease.assertHeld()
    },
    get(key) {
      const lease = byKey.get(key)
      if (!lease) throw new RangeError(`key must be one of the group's keys, but got ${check.describeValue(key)}`)
      return lease
    },
    release,
    [Symbol.asyncDispose]: async () => void (await release()),
  }
}

const leaveAll = (host: PatternHost, leases: readonly ActiveLease[]): Promise<ReleaseResult[]> =>
  Promise.all(leases.map((lease) => host.runner.leave(lease)))

const worstOf = (outcomes: readonly ReleaseResult[]): ReleaseResult =>
  outcomes.includes('lost') ? 'lost' : outcomes.includes('unknown') ? 'unknown' : 'released'

/** Calls `listener` if the lease is or becomes lost. Returns a function that unsubscribes. */
function onLoss(lease: ActiveLease, listener: (reason: unknown) => void): () => void {
  if (lease.lost) listener(lease.lost)
  return onAbort(lease.signal, () => listener(lease.lost))
}
