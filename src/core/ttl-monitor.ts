import { PAUSE_RESOLUTION_MS } from '../runtime/pause-log.js'
import type { Store, StoreTraits } from '../store.js'
import { forAudience, formatMs, optionMs, optionName } from '../util/message-style.js'
import type { ResolvedAcquireOptions } from './options.js'
import {
  describeRaisingLimit,
  LATENCY_FACTOR,
  limitForTtl,
  MAX_CONFIGURABLE_MS,
  type Measurements,
  MIN_P99_SAMPLES,
  preferredTtl,
  slackMs,
  ttlForLimit,
} from './ttl-rule.js'

/** A window lasts for both this many renewals and this many TTLs, so that a healthy past cannot hide a change. */
const WINDOW = { renewals: 1_000, ttls: 20 }
/** Slow renewals that overlap are one incident, because a single stall delays the renewals of every lease. */
const MIN_INCIDENTS = 3

const MIN_NETWORK_TTL_MS = 1_000

/** Says why a store has no standby thread, if `connect()` has given no other reason. */
function unblockAdvice({ name, traits }: Store): string {
  if (traits.scope === 'process') return 'Move CPU-bound work to a worker thread. '
  return traits.detachable
    ? 'No standby thread renews its leases, because only connect(url) can open a second connection. ' +
        'Use that instead of createLeases(), or move CPU-bound work to a worker thread. '
    : `No standby thread renews its leases, because on ${name} they belong to one session. ` +
        "Use connect(url, { heartbeat: 'thread' }), or move CPU-bound work to a worker thread. "
}

export type MonitoredOptions = Pick<
  ResolvedAcquireOptions,
  'heartbeat' | 'renewEveryMs' | 'driftRatio' | 'marginMs' | 'lockDelayMs' | 'environment' | 'warn'
>

/** Relates the pauses of a holder and the latency of its heartbeat to the TTL, which is passed as granted. */
export interface LeaseMonitor {
  checkLatency(options: MonitoredOptions, ttlMs: number, latencyMs: number, now: number): void
  /** Checks the pauses since the time `since`. */
  checkPauses(options: MonitoredOptions, ttlMs: number, since: number): void
  /** Returns the length of the pause, if one can explain why a lease that was renewed at `since` has expired. */
  pauseBeforeExpiry(options: MonitoredOptions, ttlMs: number, since: number, lastError: unknown): number | undefined
}

interface SlowRenewal {
  readonly latencyMs: number
  readonly ttlMs: number
  readonly options: MonitoredOptions
}

/** Warns if the TTL is too short for the heartbeat latency or the pauses of this process. */
export class TtlMonitor implements LeaseMonitor {
  readonly pauseBeforeExpiry = longPauseSince
  readonly #store: Store
  readonly #pauseAdvice: () => string
  #windowEndsAt = 0
  #renewals = 0
  #slow: SlowRenewal[] = []
  #incidents = 0
  #lastSlowAt = Number.NEGATIVE_INFINITY

  constructor(store: Store, pauseAdvice = () => unblockAdvice(store)) {
    this.#pauseAdvice = pauseAdvice
    this.#store = store
  }

  checkLatency(options: MonitoredOptions, ttlMs: number, latencyMs: number, now: number): void {
    if (this.#renewals++ === 0) this.#windowEndsAt = now + WINDOW.ttls * ttlMs
    if (latencyMs * LATENCY_FACTOR > ttlMs) this.#addSlow({ latencyMs, ttlMs, options }, now)
    if (this.#isP99TooHigh()) this.#warnAboutLatency()
    else if (this.#renewals >= WINDOW.renewals && now >= this.#windowEndsAt) this.#startWindow()
  }

  checkPauses(options: MonitoredOptions, ttlMs: number, since: number): void {
    const pauseMs = longPauseSince(options, ttlMs, since)
    if (pauseMs === undefined || !options.heartbeat || isDisabled()) return
    const slack = slackMs(ttlMs, options.renewEveryMs, options)
    options.warn(
      'HOLDFAST_LONG_PAUSE',
      `This process was blocked or paused for about ${formatMs(pauseMs)}, and a lease with a TTL of ` +
        `${formatMs(ttlMs)} can be lost in a pause of ${formatMs(slack)}. ` +
        forAudience({ library: this.#pauseAdvice(), cli: '' }) +
        `If such pauses are expected, ${this.#advise({ p99Ms: 0, pauseMs }, options)}`,
    )
  }

  #addSlow(renewal: SlowRenewal, now: number): void {
    const { latencyMs, ttlMs, options } = renewal
    const sentAt = now - latencyMs
    // The store is not to blame for a response that waited for this process.
    const pauseMs = options.environment.clock.longestPauseSince?.(sentAt) ?? 0
    if ((latencyMs - pauseMs) * LATENCY_FACTOR <= ttlMs) return
    this.#slow.push(renewal)
    if (sentAt < this.#lastSlowAt) return
    this.#incidents++
    this.#lastSlowAt = now
  }

  #isP99TooHigh(): boolean {
    if (this.#incidents < MIN_INCIDENTS || this.#slow.length * 100 <= this.#renewals) return false
    // More than 1% of a full window settles the question, however fast the remaining renewals are.
    return this.#renewals >= MIN_P99_SAMPLES || this.#incidents * 100 > WINDOW.renewals
  }

  #warnAboutLatency(): void {
    const count = this.#renewals
    const slowest = this.#slow.sort((a, b) => b.latencyMs / b.ttlMs - a.latencyMs / a.ttlMs)
    const { latencyMs, ttlMs, options } = slowest[Math.max(Math.floor(count / 100), 1)] as SlowRenewal
    this.#startWindow()
    if (isDisabled()) return
    options.warn(
      'HOLDFAST_SLOW_HEARTBEAT',
      `The p99 heartbeat latency on ${this.#store.location ?? this.#store.name} is about ${formatMs(latencyMs)}: ` +
        `${slowest.length} of the last ${count} renewals took more than a tenth of the TTL of ${formatMs(ttlMs)}. ` +
        `To avoid losing leases, ${this.#advise({ p99Ms: latencyMs, pauseMs: 0 }, options)}`,
    )
  }

  #startWindow(): void {
    this.#renewals = this.#incidents = 0
    this.#slow = []
  }

  #advise(measured: Measurements, options: MonitoredOptions): string {
    const { traits, ttlAdvice } = this.#store
    const ttlMs = preferredTtl(measured, options, ttlForLimit(this.#store, traits.ttlMaxMs) - options.lockDelayMs)
    const totalMs = ttlMs + options.lockDelayMs
    const advice = `set ${optionName('ttlMs')} to ${optionMs(ttlMs)}.`
    const limitMs = limitForTtl(this.#store, totalMs)
    if (Math.max(totalMs, limitMs) <= traits.ttlMaxMs) {
      if (!ttlAdvice?.limit?.isSessionTimeout) return advice
      // The server may have lowered the timeout that the store requested.
      return `${advice} That needs a session timeout of at least ${formatMs(limitMs)}; ${ttlAdvice.limit.caveat}.`
    }
    if (totalMs > MAX_CONFIGURABLE_MS) return 'use another store: this one supports no TTL that is long enough.'
    return `${advice} ${describeRaisingLimit(this.#store, limitMs)}`
  }
}

/** Returns the longest pause, if it certainly exceeded half of the slack. */
export function longPauseSince(options: MonitoredOptions, ttlMs: number, since: number): number | undefined {
  const pauseMs = options.environment.clock.longestPauseSince?.(since) ?? 0
  return pauseMs - PAUSE_RESOLUTION_MS > slackMs(ttlMs, options.renewEveryMs, options) / 2 ? pauseMs : undefined
}

/** Warns of a TTL that was probably meant as seconds. The command line requires a unit, so it needs no warning. */
export function warnOfShortTtl(options: ResolvedAcquireOptions, traits: StoreTraits): void {
  const { requestedTtlMs: ttlMs, heartbeat, warn } = options
  if (ttlMs >= MIN_NETWORK_TTL_MS || !heartbeat || traits.scope !== 'network' || isDisabled()) return
  const message = forAudience({
    library:
      `ttlMs is ${ttlMs}, and its unit is milliseconds. A brief delay in the network can end such a short lease. ` +
      'Remove the option to get the default of 10 seconds, or set it to at least 1000. ' +
      'The TTL need not cover the work, because the lease is renewed automatically.',
    cli: '',
  })
  if (message) warn('HOLDFAST_SHORT_TTL', message)
}

/** For debuggers and test suites, where pauses say nothing about production. */
export const isDisabled = (): boolean => process.env.HOLDFAST_TTL_WARNINGS === '0'
