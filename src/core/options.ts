import type { AsyncResource } from 'node:async_hooks'
import { hostname } from 'node:os'
import { type Environment, systemEnvironment } from '../runtime/environment.js'
import type { Life, Store, StoreTraits, WarningListener } from '../store.js'
import type { AllowUndefined } from '../util/allow-undefined.js'
import { forAudience, formatMs, optionMs, optionName } from '../util/message-style.js'
import { applyTable, duration, OFF_BY_DEFAULT, type OptionTable, text } from '../util/option-table.js'
import { STORES_WITH } from '../util/stores-with.js'
import * as check from '../util/validate.js'
import { createWarn, type Warn } from '../util/warnings.js'
import { deadlineOf } from './deadline.js'
import type { Observe, Observers } from './events.js'
import { checkTtl, describeLongTtl, type SplitTtl, splitTtl } from './long-ttl.js'

/** The options of `createLeases`. Invalid values and combinations throw. */
export interface LeasesOptions {
  /** Separates groups of keys: equal keys in different namespaces do not conflict. Default `'default'`. */
  readonly namespace?: string
  /**
   * How long a lease lasts without renewal. It need not cover the job. On Redis and with SQL session locks, a lease is
   * lost after at most 30 s without renewal unless the store's `maxTtlMs` is set. Default 10,000.
   */
  readonly ttlMs?: number
  /** The heartbeat interval. Default: a third of the TTL, so that two renewals fit before the deadline. */
  readonly renewEveryMs?: number
  /** The timeout of each store call. Default: a sixth of the TTL, at most 5,000. */
  readonly callTimeoutMs?: number
  /** The largest relative difference between the store's clock rate and the local one. Default 0.01. */
  readonly driftRatio?: number
  /** Subtracted from every deadline to allow for timer granularity. Default 2. */
  readonly marginMs?: number
  /**
   * How long the key stays locked after a lease is lost, so that in-flight writes can finish at resources that cannot
   * check a fencing token. Releasing a valid lease still frees the key immediately. Default 0.
   */
  readonly lockDelayMs?: number
  /** The lowest fencing token to grant. Set it when migrating from another store. Default `0n`. */
  readonly fenceFloor?: bigint
  /** Names the store in `lease.scope`, so that guards can reject fencing tokens from another store. Default `''`. */
  readonly fenceScope?: string
  /** A human-readable name for the holder. Default `hostname:pid`. */
  readonly label?: string
  /** Makes `waitMs` also cover a store that has never been reachable, as during startup. Default `false`. */
  readonly waitForStore?: boolean
  /** Lets `run`, `tryRun` and `runAll` join a lease that the calling work already holds. Default `false`. */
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

/** The options of a single acquisition. */
export interface TryAcquireOptions {
  /** Overrides the `ttlMs` given to `createLeases`. */
  readonly ttlMs?: number
  /** Cancels the acquisition, which then rejects with `signal.reason`. */
  readonly signal?: AbortSignal
  /** Overrides the `label` given to `createLeases`. */
  readonly label?: string
  /** Whether to renew the lease automatically. If `false`, call `lease.renew()`. Default `true`. */
  readonly heartbeat?: boolean
  /** Keeps the key locked for at least this long, even if the holder releases it or dies earlier. Default 0. */
  readonly minHoldMs?: number
  /** Ends the lease with reason `max-hold` after this long. Default: no limit. */
  readonly maxHoldMs?: number
  /**
   * The processes whose exit frees the lease early, on stores that can detect it. Default: this process. If child
   * processes can continue the work after this one dies, list them too or use `outlives-process`.
   */
  readonly life?: Life
}

export interface AcquireOptions extends TryAcquireOptions {
  /** How long to wait for the lease. `0` does not wait for a holder. Default `Infinity`. */
  readonly waitMs?: number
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

/** The longest delay of a Node.js timer. Longer timers fire immediately. */
export const MAX_MS = 2 ** 31 - 1
/** Fencing tokens must fit a signed 64-bit column, so the floor has to leave room for later tokens. */
export const MAX_FENCE_FLOOR = 2n ** 62n

const RULES = {
  namespace: { default: DEFAULTS.namespace, check: text(255) },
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

export const LEASES_OPTIONS: string[] = Object.keys(RULES)
/** The options of the built-in stores, which are easily passed to `createLeases`. A test keeps the list complete. */
const STORE_OPTIONS = `allowEviction allowFewer allowLocalMembers auth caFile collection connectTimeoutMs database
  endpoints fencing hashTag kubeConfig kubernetesNamespace location maxClockSkewMs maxConnections maxSessionBytes
  maxTtlMs memberTimeoutMs partitionKey path plainKey pooler prefix prepare prunePlainNames schema server serverChecks
  servers sessionTimeoutMs sortKey table tls tokenFile trustRestart ttlAttribute waitReplicas`.split(/\s+/)
export const TRY_OPTIONS = ['ttlMs', 'signal', 'label', 'heartbeat', 'minHoldMs', 'maxHoldMs', 'life']
export const ACQUIRE_OPTIONS = [...TRY_OPTIONS, 'waitMs']
const THIS_PROCESS: Life = { pids: [process.pid] }

/** Validated {@link LeasesOptions} with the defaults applied. */
export interface Settings {
  readonly namespace: string
  readonly ttlMs: number
  readonly renewEveryMs: number
  readonly callTimeoutMs: number
  readonly driftRatio: number
  readonly marginMs: number
  readonly lockDelayMs: number
  readonly fenceFloor: bigint
  readonly fenceScope: string
  readonly label: string
  readonly waitForStore: boolean
  readonly maxRunningJobs?: number | undefined
  readonly observers: Observers
  readonly warn: Warn
  readonly environment: Environment
}

/** The settings of a `Leases`, combined with the options that shape one lease. A long TTL has been split. */
export interface ResolvedAcquireOptions extends Settings, SplitTtl {
  /** The TTL before it was split. */
  readonly requestedTtlMs: number
  readonly heartbeat: boolean
  readonly minHoldMs: number
  readonly maxHoldMs: number | undefined
  readonly life: Life
}

/** The validated options of one acquisition. `options` is shared between acquisitions; the rest tends to vary. */
export interface AcquireRequest {
  readonly options: ResolvedAcquireOptions
  readonly waitMs: number
  readonly signal: AbortSignal | undefined
  readonly label: string
  /** Set if this is one of many acquisitions in a wait that the caller traces as a whole. */
  readonly untraced?: boolean
  /** The slot of a job, for its span. */
  readonly slot?: string
  /** Set by `once()`. */
  readonly isOnce?: boolean
  /** See `Claim.readAhead`. */
  readonly readAhead?: readonly string[] | undefined
  /** Returns the async context of the caller that would receive a grant now, if that can change during the wait. */
  readonly contextOf?: () => AsyncResource
  /** Called whenever the store reports a holder and the wait goes on. */
  readonly onHeld?: () => void
  /** Called whenever the wait goes on because a holder, or a waiter of this instance, is ahead. */
  readonly onBehind?: () => void
}

export function resolveSettings(store: Store, options: AllowUndefined<LeasesOptions>, observers: Observers): Settings {
  check.store('store', store)
  for (const name of ['maxCalls', 'maxRenewals', 'maxWaitersPerKey', 'maxPollMs', 'awaitLocalHolderMs'] as const)
    check.integer(`store.tuning.${name}`, store.tuning?.[name] ?? 1, [1, Number.MAX_SAFE_INTEGER])
  const { observe, onWarning, reentrant, ...given } = applyTable('createLeases', options, RULES, (name) =>
    name === 'heartbeat' || name === 'maxBlockedMs' ? 'The heartbeat thread needs connect()' : describeMisplaced(name),
  )
  const settings: Settings = {
    ...given,
    renewEveryMs: given.renewEveryMs ?? DEFAULTS.renewEveryMs(given.ttlMs),
    callTimeoutMs: given.callTimeoutMs ?? DEFAULTS.callTimeoutMs(given.ttlMs),
    observers,
    warn: createWarn(store, onWarning),
  }
  resolveTiming(settings, options, store, true)
  return Object.freeze(settings)
}

/** Rejects unknown options of a `Leases` method, and says where an option of the instance or the store belongs. */
export function checkCallOptions(method: string, options: unknown, names: readonly string[]): void {
  if (typeof options === 'number')
    throw new TypeError(
      `options of ${method} must be an object, but got ${options}. For a TTL, pass { ttlMs: ${options} }`,
    )
  check.knownOptions(method, options, names, describeMisplaced)
}

function describeMisplaced(name: string): string | undefined {
  if (STORE_OPTIONS.includes(name))
    return 'It is an option of the store: pass it to the function that creates the store, or set it in the store URL'
  if (LEASES_OPTIONS.includes(name) && !ACQUIRE_OPTIONS.includes(name))
    return 'It is an option of the Leases instance: pass it to createLeases() or connect()'
  return undefined
}

/** `try` is used by `tryAcquire()`, and `wait` by `acquire()` and `run()`. */
export type AcquireMode = 'try' | 'wait'

type LeaseShape = {
  readonly [name in 'ttlMs' | 'heartbeat' | 'minHoldMs' | 'maxHoldMs' | 'life']: AcquireOptions[name]
}

const MAX_CACHED_SHAPES = 16

/** Validates the options of each acquisition, and caches the expensive part for recent combinations. */
export class OptionsResolver {
  readonly #store: Store
  readonly #settings: Settings
  readonly #base: AllowUndefined<LeasesOptions>
  readonly #defaults: { [mode in AcquireMode]?: AcquireRequest } = {}
  readonly #cache: { readonly shape: LeaseShape; readonly resolved: ResolvedAcquireOptions }[] = []

  constructor(store: Store, settings: Settings, base: AllowUndefined<LeasesOptions>) {
    this.#store = store
    this.#settings = settings
    this.#base = { ...base }
  }

  resolve(mode: AcquireMode, given?: AllowUndefined<AcquireOptions>, method?: string): AcquireRequest {
    if (given !== undefined) return this.#resolve(mode, given, method)
    this.#defaults[mode] ??= this.#resolve(mode, {})
    return this.#defaults[mode]
  }

  #resolve(mode: AcquireMode, given: AllowUndefined<AcquireOptions>, method?: string): AcquireRequest {
    const waits = mode === 'wait'
    checkCallOptions(method ?? (waits ? 'acquire' : 'tryAcquire'), given, waits ? ACQUIRE_OPTIONS : TRY_OPTIONS)
    const { signal, label } = given
    const waitMs = waits ? orDefault(given.waitMs, Number.POSITIVE_INFINITY) : 0
    if (label !== undefined) check.text('label', label, 255)
    if (waitMs !== Number.POSITIVE_INFINITY) check.duration('waitMs', waitMs, MAX_MS, 0, ', or Infinity')
    if (signal !== undefined) check.abortSignal('signal', signal)
    return { options: this.#resolveShape(given), waitMs, signal, label: label ?? this.#settings.label }
  }

  #resolveShape({
    ttlMs,
    heartbeat,
    minHoldMs,
    maxHoldMs,
    life,
  }: AllowUndefined<AcquireOptions>): ResolvedAcquireOptions {
    for (const { shape, resolved } of this.#cache) {
      const hasSameTimes = shape.ttlMs === ttlMs && shape.minHoldMs === minHoldMs && shape.maxHoldMs === maxHoldMs
      if (hasSameTimes && shape.heartbeat === heartbeat && shape.life === life) return resolved
    }
    const shape = { ttlMs, heartbeat, minHoldMs, maxHoldMs, life }
    const resolved = resolveAcquireOptions(this.#store, this.#settings, shape, this.#base)
    // The caller can modify a list of process IDs, so it is validated every time.
    if (typeof life !== 'object') this.#cache.push({ shape, resolved })
    if (this.#cache.length > MAX_CACHED_SHAPES) this.#cache.shift()
    return resolved
  }
}

function resolveAcquireOptions(
  store: Store,
  settings: Settings,
  options: LeaseShape,
  base: AllowUndefined<LeasesOptions>,
): ResolvedAcquireOptions {
  const ttlMs = orDefault(options.ttlMs, settings.ttlMs)
  check.positiveDuration('ttlMs', ttlMs, MAX_MS)
  const resolved = {
    ...settings,
    ttlMs,
    requestedTtlMs: ttlMs,
    heartbeat: orDefault(options.heartbeat, true),
    minHoldMs: orDefault(options.minHoldMs, 0),
    maxHoldMs: options.maxHoldMs,
    life: orDefault(options.life, THIS_PROCESS),
  }
  if ((resolved.heartbeat as unknown) === 'thread')
    throw new TypeError("heartbeat must be true or false here. For a thread, use connect(url, { heartbeat: 'thread' })")
  check.boolean('heartbeat', resolved.heartbeat)
  check.duration('minHoldMs', resolved.minHoldMs, MAX_MS)
  if (resolved.maxHoldMs !== undefined) check.positiveDuration('maxHoldMs', resolved.maxHoldMs, MAX_MS)
  const timing = resolveTiming(resolved, base, store, resolved.heartbeat)
  if (resolved.minHoldMs > 0) requireTrait(store, 'lockDelay', 'minHoldMs')
  const life = resolveLife(store, resolved, resolved.life)
  if (timing.ttlMs < ttlMs) settings.warn('HOLDFAST_LONG_TTL', describeLongTtl(ttlMs, timing, store))
  return { ...resolved, ...timing, life }
}

/** Validates `life`. A lock delay or minimum hold overrides it, because both must outlast the holder's exit. */
export function resolveLife(store: Store, { lockDelayMs, minHoldMs }: LifeLimits, life: Life): Life {
  check.life('life', life)
  if (life === 'outlives-process') requireTrait(store, 'detachable', 'life: "outlives-process"')
  return lockDelayMs > 0 || minHoldMs > 0 ? 'outlives-process' : life
}

interface LifeLimits {
  readonly lockDelayMs: number
  readonly minHoldMs: number
}

/** Unlike `??`, passes `null` through, so that validation rejects it. */
const orDefault = <T>(value: T | undefined, fallback: T): T => (value === undefined ? fallback : value)

type Timing = SplitTtl & Pick<Settings, 'renewEveryMs' | 'callTimeoutMs'>

/** Checks the settings against each other and the store, and derives the intervals that `given` does not set. */
function resolveTiming(
  settings: Settings,
  given: AllowUndefined<LeasesOptions>,
  store: Store,
  heartbeat: boolean,
): Timing {
  if (settings.lockDelayMs > 0) requireTrait(store, 'lockDelay', 'lockDelayMs')
  checkTtl(settings, store, heartbeat)
  const { ttlMs, extraTtlMs } = splitTtl(settings, store.traits)
  // An interval that was chosen for a long TTL would miss the earlier deadline.
  const longestIntervalMs = ttlMs < settings.ttlMs ? DEFAULTS.renewEveryMs(ttlMs) : MAX_MS
  const renewEveryMs = Math.min(given.renewEveryMs ?? DEFAULTS.renewEveryMs(ttlMs), longestIntervalMs)
  const callTimeoutMs = given.callTimeoutMs ?? DEFAULTS.callTimeoutMs(ttlMs)
  const validityMs = deadlineOf(0, ttlMs, settings)
  if (renewEveryMs + callTimeoutMs >= validityMs) {
    throw new RangeError(
      'renewEveryMs + callTimeoutMs must be less than the validity period of the lease ' +
        `(${formatMs(validityMs)} for a ${optionName('ttlMs')} of ${optionMs(settings.ttlMs)}), ` +
        `but got ${optionMs(renewEveryMs)} + ${optionMs(callTimeoutMs)}`,
    )
  }
  if (settings.fenceFloor > 0n) requireTrait(store, 'fenceFloor', 'fenceFloor')
  return { ttlMs, extraTtlMs, renewEveryMs, callTimeoutMs }
}

function requireTrait(store: Store, trait: keyof StoreTraits, option: string): void {
  if (store.traits[trait]) return
  const advice =
    trait !== 'fenceFloor' && store.traits.expiry === 'session'
      ? `, because its locks end with their session; use ${forAudience(STORES_WITH.expiry)}`
      : ''
  throw new RangeError(`${optionName(option)} is not supported by ${store.name} (traits.${trait} is false)${advice}`)
}
