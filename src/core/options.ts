/**
 * Declares the options of `createLeases()` and of a lease. Each public interface is followed by a table with the
 * default and the check of every member, and a member without a row does not compile. `resolve-options.ts` applies the
 * tables.
 */

import type { AsyncResource } from 'node:async_hooks'
import { hostname } from 'node:os'
import { type Environment, systemEnvironment } from '../runtime/environment.js'
import type { Life, WarningListener } from '../store.js'
import { nearest } from '../util/nearest.js'
import { duration, OFF_BY_DEFAULT, type OptionTable, type Resolved, text } from '../util/option-table.js'
import * as check from '../util/validate.js'
import type { Warn } from '../util/warnings.js'
import type { Observe, Observers } from './events.js'
import type { SplitTtl } from './long-ttl.js'
import { adviseOnGuess, isStoreOption } from './option-hints.js'
import type { Denial } from './precaution.js'

/** The longest delay of a Node.js timer. Longer timers fire immediately. */
export const MAX_MS = 2 ** 31 - 1
/** Fencing tokens must fit a signed 64-bit column, so the floor has to leave room for later tokens. */
export const MAX_FENCE_FLOOR = 2n ** 62n

/** The options of `connect()` and `createLeases()`. Invalid values and combinations throw. */
export interface LeasesOptions {
  /** Separates groups of keys: equal keys in different namespaces do not conflict. Default `'default'`. */
  readonly namespace?: string
  /**
   * Confirms a `namespace` that has quotes or white space around it. Default `false`.
   *
   * Some loaders of environment files keep such characters and others remove them, so replicas would not exclude each
   * other. Without this option, every call that needs a lease throws a `RangeError`. Calls that only read still work.
   */
  readonly allowUnusualNames?: boolean
  /**
   * How long a lease lasts without renewal. It need not cover the job. Default 10,000.
   *
   * Choose at least ten times the duration of a slow renewal (the 99th percentile), and a little over three times the
   * longest pause of your process, such as a garbage collection. For pauses of 5 s, set 16 s or more.
   *
   * The shortest TTL is 50 ms on Redis and SQLite, 1 s on etcd, and 100 ms on the other stores. The longest, including
   * `lockDelayMs`, is the session timeout on ZooKeeper, 24 days on SQLite, Kubernetes, MongoDB and DynamoDB, and 24
   * hours on the other stores. A TTL outside the range causes a `RangeError`.
   *
   * On Redis and with SQL session locks, a lease is lost after at most 30 s without renewal unless the store's
   * `maxTtlMs` is set.
   *
   * A lease survives an outage of about half its TTL. Reconnecting can take two seconds, so with a TTL below 10 s,
   * count only on two thirds of the TTL minus those two seconds. A lease of 5 s then survives an outage of 1.3 s, and
   * one of 3 s can be lost in any outage.
   */
  readonly ttlMs?: number
  /**
   * The heartbeat interval. Default: a third of the TTL, so that two renewals fit before the deadline. A renewal must
   * be able to finish before the lease ends, so `renewEveryMs + callTimeoutMs` must be less than `ttlMs × (1 −
   * driftRatio) − marginMs`.
   *
   * On Redis and the PostgreSQL and MySQL tables, the default is at most 10,000. With a longer interval, a holder may
   * learn too late that a promoted replica lacks its lease.
   */
  readonly renewEveryMs?: number
  /**
   * The timeout of each store call. Default: a sixth of the TTL, at most 5,000.
   *
   * If your TTL is short and the server is far away, the default may be too short. Allow 12 round trips on PostgreSQL,
   * 20 on MySQL, 24 on either if the pool has only one or two connections, and 8 on other stores. The first call after
   * a freeze, as on AWS Lambda, may also have to reconnect. At a round trip of 200 ms, set about 3,000 for that, and
   * give a quorum the same `memberTimeoutMs`.
   */
  readonly callTimeoutMs?: number
  /** The largest relative difference between the store's clock rate and the local one. Default 0.01. */
  readonly driftRatio?: number
  /** Subtracted from every deadline to allow for timer granularity. Default 2. */
  readonly marginMs?: number
  /**
   * How long the key stays locked after a lease is lost, so that in-flight writes can finish at resources that cannot
   * check a fencing token. Releasing a valid lease still frees the key immediately. Default 0.
   * The delay does not help if the former holder pauses for longer than the delay.
   *
   * If a store limits a lease to 30 s without renewal, the delay counts against that limit. With a longer TTL and a
   * delay of 5 s, the lease is lost after 25 s, and a delay above 20 s causes a `RangeError`.
   */
  readonly lockDelayMs?: number
  /**
   * The lowest fencing token to grant. Set it when migrating from another store. Default `0n`.
   *
   * If the old store goes on issuing tokens during the move, add a margin. Tokens that follow a clock, as on Redis,
   * PostgreSQL, MySQL, Kubernetes, MongoDB and DynamoDB, are the server's Unix time in microseconds, so they rise by a
   * million each second. For a move that takes at most an hour, acquire any key in the old store, and set the floor to
   * `lease.fence + 3_600_000_000n`.
   *
   * If you need a new floor and cannot read the highest token anywhere, make a generous estimate. If you had set a
   * floor, add the number of leases granted since then to it. On PostgreSQL or MySQL, take `Date.now() * 1000` and add
   * 2³⁶ (19 hours) for each failover, and once more if PostgreSQL's session locks were in use in the last 19 hours. If
   * both apply, use the higher result.
   *
   * Do not choose a higher floor than the move requires. A store that has lost its data starts its tokens again from
   * its clock or from your floor, whichever is higher. A floor above `Date.now() * 1000` is ahead of the clock. With
   * such a floor, the store can repeat tokens after a restore, a loss of data or a Redis failover.
   *
   * On Kubernetes, MongoDB and DynamoDB, a floor that is ahead of the clock makes each key's tokens start at the floor,
   * and rise by 1 with each lease. If no key has had more than a million leases, for example, no token is above the
   * floor plus a million. These stores keep the entry of every such key to remember its last token, so do not delete
   * one yourself.
   */
  readonly fenceFloor?: bigint
  /**
   * Names the store in `lease.scope`, so that guards can reject fencing tokens from another store. Default `''`.
   *
   * Tokens from two stores cannot be compared. To catch a mix-up between two stores, give each a different value.
   *
   * If you change the name, update your guards, which remember the old name and would reject the new one. For example,
   * if the new name is `us`, run `UPDATE holdfast_fences SET scope = 'us'` in each guarded SQL database. For a Redis
   * guard of the resource `billing`, run `HSET 'holdfast:guard:{billing}' scope us`.
   */
  readonly fenceScope?: string
  /** A human-readable name for the holder. Default `hostname:pid`. */
  readonly label?: string
  /**
   * Makes `waitMs` also cover a store that has never been reachable, as during startup. Default `false`.
   *
   * A wrong address or password then no longer makes a call fail quickly. A server whose settings are unsafe still
   * does.
   */
  readonly waitForStore?: boolean
  /**
   * Lets `run`, `tryRun` and `runAll` join a lease that the calling work already holds. Default `false`.
   *
   * The outer call can be one of those three, a job of `schedule()` or `once()`, or the leader of an election. Both
   * calls must use the same `Leases` object, and neither may be on a semaphore or a read-write lock. Any other inner
   * call, such as `acquire()`, treats the key as held by someone else. The shared lease keeps the options of the outer
   * call, and is released when all the calls have ended.
   *
   * Calls that share a lease do not exclude each other. If the outer function starts two inner calls with
   * `Promise.all()`, both run at once. A timer that the outer function has set can cause the same overlap.
   */
  readonly reentrant?: boolean
  /** How many jobs of `schedule()` this instance runs at once. The others wait, and hold no key. Default `Infinity`. */
  readonly maxRunningJobs?: number
  /** Receives every lease event. Use `Leases.observe` to add more observers. */
  readonly observe?: Observe
  /** Receives warnings, once per store and cause. By default they go to `process.emitWarning`. */
  readonly onWarning?: WarningListener
  /** Replaces the system's clocks and random numbers, for tests. */
  readonly environment?: Environment
}

/** The default values of {@link LeasesOptions}. */
export const DEFAULTS = {
  namespace: 'default',
  /** Long enough to outlast a garbage collection or a brief failover, yet a tolerable wait after a holder crashes. */
  ttlMs: 10_000,
  renewEveryMs: (ttlMs: number) => Math.max(Math.floor(ttlMs / 3), 1),
  callTimeoutMs: (ttlMs: number) => Math.min(Math.max(Math.floor(ttlMs / 6), 1), 5_000),
  /**
   * A clock drifts by about 0.01% and NTP slews it by up to 0.05%, so two clocks diverge by at most about 0.12%. The
   * default allows roughly eight times that.
   */
  driftRatio: 0.01,
  marginMs: 2,
  lockDelayMs: 0,
  fenceFloor: 0n,
  fenceScope: '',
  label: () => `${hostname()}:${process.pid}`,
} as const

export const LEASES_RULES = {
  namespace: { default: DEFAULTS.namespace, check: text(255) },
  allowUnusualNames: OFF_BY_DEFAULT,
  ttlMs: { default: DEFAULTS.ttlMs, check: duration(1, MAX_MS) },
  renewEveryMs: { check: duration(1, MAX_MS) },
  callTimeoutMs: { check: duration(1, MAX_MS) },
  driftRatio: { default: DEFAULTS.driftRatio, check: check.ratio },
  marginMs: { default: DEFAULTS.marginMs, check: duration(0, MAX_MS) },
  lockDelayMs: { default: DEFAULTS.lockDelayMs, check: duration(0, MAX_MS) },
  fenceFloor: { default: DEFAULTS.fenceFloor, check: (name, value) => check.fence(name, value, MAX_FENCE_FLOOR) },
  fenceScope: { default: DEFAULTS.fenceScope, check: (name, value) => value === '' || check.text(name, value, 255) },
  label: { default: DEFAULTS.label, check: text(255) },
  waitForStore: OFF_BY_DEFAULT,
  reentrant: OFF_BY_DEFAULT,
  maxRunningJobs: {
    check: (name, value) =>
      value === Number.POSITIVE_INFINITY || check.integer(name, value, [1, Number.MAX_SAFE_INTEGER]),
  },
  observe: { check: check.callable },
  onWarning: { check: check.callable },
  environment: { default: systemEnvironment, check: check.environment },
} satisfies OptionTable<LeasesOptions>

/** The options of a single acquisition. */
export interface TryAcquireOptions {
  /** Overrides the `ttlMs` given to `createLeases`. */
  readonly ttlMs?: number
  /** Cancels the acquisition, which then rejects with `signal.reason`. */
  readonly signal?: AbortSignal
  /** Overrides the `label` given to `createLeases`. */
  readonly label?: string
  /**
   * Whether to renew the lease automatically. If `false`, call `lease.renew()`. Default `true`.
   *
   * For a lock that expires after an exact time, pass `false`, set `ttlMs` to that time, and do not renew the lease. On
   * Redis, that works only up to 30 seconds by default.
   *
   * To detect stuck work whose total length you cannot predict, set it to `false`, and call `lease.renew()` after each
   * step. The lease then expires if one step takes longer than the TTL.
   */
  readonly heartbeat?: boolean
  /**
   * Keeps the key locked for at least this long, even if the holder releases it or dies earlier. Default 0.
   *
   * Use this for a cooldown: `leases.tryRun(key, { minHoldMs: 60_000 }, sendEmail)` sends at most one email a minute.
   * Do not use an unreleased lease as a cooldown, because `leases.close()` would wait for it at shutdown.
   */
  readonly minHoldMs?: number
  /**
   * Ends the lease with reason `max-hold` after this long. Default: no limit. It counts from the grant, as `minHoldMs`
   * does. In `once()`, it counts from the start of the work.
   */
  readonly maxHoldMs?: number
  /**
   * The processes whose exit frees the lease early, on stores that can detect it. Default: this process. If child
   * processes can continue the work after this one dies, list them too or use `outlives-process`. SQLite frees the key
   * once all the listed `pids` have exited. With `outlives-process`, it waits until the lease expires.
   */
  readonly life?: Life
}

/** The options that acquisitions can share. `signal` and `label` usually differ for every call. */
export type SharedOptions = Omit<TryAcquireOptions, 'signal' | 'label'>

/** A row makes the methods that acquire a lease accept the option, and adds it to `ResolvedAcquireOptions`. */
export const LEASE_RULES = {
  ttlMs: { check: duration(1, MAX_MS) },
  heartbeat: { default: true, check: checkHeartbeat },
  minHoldMs: { default: 0, check: duration(0, MAX_MS) },
  maxHoldMs: { check: duration(1, MAX_MS) },
  life: { default: { pids: [process.pid] }, check: check.life },
} satisfies OptionTable<SharedOptions>

function checkHeartbeat(name: string, value: unknown): void {
  if (value === 'thread')
    throw new TypeError("heartbeat must be true or false here. For a thread, use connect(url, { heartbeat: 'thread' })")
  check.boolean(name, value)
}

/** The options of calls that can wait for a key, such as `run()` and `acquire()`. */
export interface AcquireOptions extends TryAcquireOptions {
  /**
   * How long to wait for the lease. Default `Infinity`. With `0`, holdfast does not wait for a holder. It makes one
   * attempt, or up to three on a quorum whose vote is split.
   *
   * You can start thousands of calls at once, because holdfast queues their requests inside the process. Time in that
   * queue counts towards `waitMs`, but not towards `callTimeoutMs`. `tryAcquire()` and calls with `waitMs: 0` also wait
   * for their turn in the queue, so pass a `signal` to limit that wait. On a quorum, a call can exceed `waitMs` by 0.1
   * seconds plus twelve round trips.
   *
   * A store can pause as a precaution, such as after a promotion that it cannot date. Every call then waits, and that
   * time, up to six minutes, does not count towards `waitMs`. A `signal` still ends the wait.
   *
   * On a store that serves waiters in order, only the first 64 calls of one `Leases` object for a key join the line.
   * The rest wait inside the process, where later callers from other processes can overtake them.
   */
  readonly waitMs?: number
}

export const LEASES_OPTIONS: string[] = Object.keys(LEASES_RULES)
export const TRY_OPTIONS: string[] = [...Object.keys(LEASE_RULES), 'signal', 'label']
export const ACQUIRE_OPTIONS: string[] = [...TRY_OPTIONS, 'waitMs']
/** The lease options of `elect()` and `schedule()`, which decide for themselves how to wait, and always renew. */
export const MANAGED_OPTIONS: string[] = TRY_OPTIONS.filter((name) => name !== 'heartbeat')

/** Validated {@link LeasesOptions} with the defaults applied. */
export interface Settings
  extends Omit<Resolved<LeasesOptions, typeof LEASES_RULES>, 'observe' | 'onWarning' | 'reentrant'> {
  readonly renewEveryMs: number
  readonly callTimeoutMs: number
  readonly observers: Observers
  readonly warn: Warn
}

/** The settings of a `Leases`, combined with the options that shape one lease. A long TTL has been split. */
export interface ResolvedAcquireOptions
  extends Settings,
    SplitTtl,
    Omit<Resolved<SharedOptions, typeof LEASE_RULES>, 'ttlMs'> {
  /** The TTL before it was split. */
  readonly requestedTtlMs: number
}

/** The validated options of one acquisition. `options` is shared between acquisitions; the rest tends to vary. */
export interface AcquireRequest {
  readonly options: ResolvedAcquireOptions
  readonly waitMs: number
  readonly signal: AbortSignal | undefined
  readonly label: string
  /** Set if this is one of many acquisitions in a wait that the caller traces as a whole. */
  readonly untraced?: boolean
  /** Set if this is for one of the keys of a group, which reports its timeout as a whole. */
  readonly isInGroup?: boolean
  /** The slot of a job, for its span. */
  readonly slot?: string
  /** Set if `once()` or `schedule()` wants the key for a run of a job. */
  readonly purpose?: 'once' | 'schedule'
  /** See `Claim.readAhead`. */
  readonly readAhead?: readonly string[] | undefined
  /** Returns the async context of the caller that would receive a grant now, if that can change during the wait. */
  readonly contextOf?: () => AsyncResource
  /** Returns whether the caller's own wait is finite, if it differs from `waitMs`. */
  readonly hasTimeLimit?: () => boolean
  /** Called whenever the store reports a holder and the wait goes on. */
  readonly onHeld?: () => void
  /** Called whenever the wait goes on because a holder, or a waiter of this instance, is ahead. */
  readonly onBehind?: () => void
  /** The wait of which this acquisition is a part. It is told of the store's answers. */
  readonly partOf?: {
    onFailure(failure: Denial, sentAt: number, now: number): void
    onGrant(now: number): void
  }
}

/** Rejects unknown options of a `Leases` method, and says where an option of the instance or the store belongs. */
export function checkCallOptions(method: string, options: unknown, names: readonly string[]): void {
  if (typeof options === 'number')
    throw new TypeError(
      `options of ${method} must be an object, but got ${options}. For a TTL, pass { ttlMs: ${options} }`,
    )
  check.knownOptions(method, options, names, describeUnknownOption)
}

/** `mayBeForStore` is set for the options of an instance, beside which a caller may well write those of its store. */
export function describeUnknownOption(name: string, valid: readonly string[], mayBeForStore = false): string {
  if (LEASES_OPTIONS.includes(name) && !ACQUIRE_OPTIONS.includes(name))
    return 'It is an option of the Leases instance: pass it to connect() or createLeases()'
  // `retry` begins `retryDelayMs`, but means `retries`.
  const advice = name === 'retry' || nearest(name, valid) === null ? adviseOnGuess(name, valid) : undefined
  if (advice) return `${advice}. Valid options: ${valid.join(', ')}`
  if (ACQUIRE_OPTIONS.includes(name))
    return check.listOptions(name, valid, 'It is an option of a call that acquires a lease, such as run()')
  const forStore =
    'If it is an option of the store, set it in the store URL, or pass it to the function that creates the store'
  return check.listOptions(name, valid, mayBeForStore || isStoreOption(name) ? forStore : undefined)
}
