import { formatExactDuration as exact } from '../../connect/duration.js'
import { DEFAULTS } from '../../core/options.js'
import {
  ceilToSecond,
  describeRaisingLimit,
  hasSessionTimeout,
  LATENCY_FACTOR,
  limitForTtl,
  MIN_P99_SAMPLES,
  ttlForPause,
} from '../../core/ttl-rule.js'
import { formatDuration } from '../../util/format-duration.js'
import { printable } from '../output/output.js'
import type { CommandResult } from '../process/child.js'
import type { Pauses } from './program.js'
import { type Recommendation, recommend, SHORTEST_TTL_MS, type TunedStore } from './recommend.js'
import { type Heartbeat, type Renewals, summarize } from './renewals.js'

const BAR_WIDTH = 40

export interface Measurement {
  readonly store: TunedStore
  readonly durationMs: number
  readonly renewals: Renewals
  /** Absent without a command. */
  readonly pauses: Pauses | undefined
  /** Present if the command ended by itself. */
  readonly commandResult: CommandResult | undefined
}

/** The output of `--json`. */
export interface TuneReport {
  readonly store: string
  readonly durationMs: number
  readonly heartbeat: Heartbeat
  readonly pauses: Pauses | null
  /** How the command failed, if it did. The recommendation then does not cover the application. */
  readonly commandFailure: string | null
  readonly recommended: Recommendation
  readonly failover: { readonly targetMs: number; readonly met: boolean } | null
  readonly reasons: readonly string[]
  readonly warnings: readonly string[]
}

type Results = Omit<TuneReport, 'reasons' | 'warnings'>

export function createReport(location: string, measurement: Measurement, targetMs: number | undefined): TuneReport {
  const { store, durationMs, renewals, commandResult } = measurement
  const commandFailure =
    commandResult?.kind === 'ended' && commandResult.exitCode !== 0 ? commandResult.description : null
  const heartbeat = summarize(renewals)
  const pauses = measurement.pauses?.processes ? measurement.pauses : null
  const recommended = recommend({ p99Ms: heartbeat.p99Ms, pauseMs: pauses?.eventLoopMs ?? 0 }, store, targetMs)
  const failover = targetMs === undefined ? null : { targetMs, met: recommended.failoverMs <= targetMs }
  const results = { store: location, durationMs, heartbeat, pauses, commandFailure, recommended, failover }
  const warnings = [...measurementWarnings(heartbeat, measurement), ...settingWarnings(results, store)]
  return { ...results, reasons: [...listReasons(results, store)], warnings }
}

const LIMITS: Record<Recommendation['limitedBy'], string> = {
  default: 'The default TTL is enough. For a shorter one, pass --failover.',
  latency: 'The heartbeat latency is the limit. If possible, the TTL allows it to double.',
  pause:
    'The longest pause is the limit. If it is a blocked event loop, a shorter TTL is enough for a program that ' +
    "uses connect(url), with heartbeat: 'thread' on session locks and ZooKeeper.",
  failover: 'The TTL was shortened for --failover.',
  store: "The store's max-ttl is the limit.",
  rounding: 'TTLs are rounded up to whole seconds, so tune recommends none below 1s.',
}

function* listReasons({ heartbeat, pauses, commandFailure, recommended, failover }: Results, store: TunedStore) {
  const { ttlMs, failoverMs, limitedBy } = recommended
  yield `Heartbeats need a TTL of at least ${formatDuration(LATENCY_FACTOR * heartbeat.p99Ms)}, ten times their ` +
    `${heartbeat.enoughSamples ? 'p99' : 'highest'} latency.`
  if (commandFailure) {
    yield `The command ${commandFailure}, so the measurement is incomplete. Fix the command and run tune again.`
    return
  }
  yield describePauses(pauses)
  yield LIMITS[limitedBy]
  if (hasSessionTimeout(store))
    yield 'The tolerated pause is for the worst case, in which a lease is granted for only half of the session timeout.'
  if (failover?.met === false && failoverMs > ttlMs)
    yield `This store frees a key up to ${exact(failoverMs - ttlMs)} after its TTL.`
}

function describePauses(pauses: Pauses | null): string {
  if (!pauses) return 'Pauses were not measured. To include them: holdfast tune -- node app.js'
  const pause = `A pause of ${formatLatency(pauses.eventLoopMs)}`
  const ttlMs = ttlForPause(pauses.eventLoopMs, DEFAULTS)
  if (ttlMs === SHORTEST_TTL_MS) return `${pause} is too short to affect the TTL.`
  return `${pause} needs a TTL of ${exact(ttlMs)} (rounded up), to survive two in a row.`
}

function* measurementWarnings({ samples, enoughSamples, failures }: Heartbeat, measurement: Measurement) {
  const { durationMs, renewals, pauses } = measurement
  if (!enoughSamples) {
    const neededMs = ceilToSecond((1.2 * MIN_P99_SAMPLES * durationMs) / samples)
    yield `Too few samples for a p99 (${samples} of ${MIN_P99_SAMPLES}), so the slowest renewal was used. ` +
      `Measure with --duration ${exact(neededMs)}.`
  }
  if (failures > 0) yield `${failures} of the renewals failed. The last error: ${renewals.lastError?.message}`
  if (pauses?.processes === 0)
    yield 'No Node.js process reported its pauses. The command must start one on this host and keep NODE_OPTIONS.'
  if (pauses?.unfinished) yield 'The longest pause had not ended, so the recommended TTL may be too short.'
}

function* settingWarnings({ recommended, failover }: Results, store: TunedStore) {
  const { ttlMaxMs } = store.traits
  const { ttlMs, maxTtlMs, failoverMs } = recommended
  if (failover?.met === false)
    yield `--failover ${exact(failover.targetMs)} cannot be met: the shortest recommended one is ${exact(failoverMs)}.`
  const neededMs = limitForTtl(store, ttlMs)
  if ((maxTtlMs ?? ttlMaxMs) < neededMs)
    yield `--failover leaves no room for the session timeout of ${exact(neededMs)} that this TTL needs, ` +
      'so a shorter pause can lose the lease. If you can, allow a longer failover.'
  if (maxTtlMs === null) return
  const problem = hasSessionTimeout(store)
    ? `The session timeout of ${exact(ttlMaxMs)} is too short for this TTL.`
    : `The TTL exceeds the store's limit of ${exact(ttlMaxMs)}.`
  yield maxTtlMs > ttlMaxMs
    ? `${problem} ${describeRaisingLimit(store, maxTtlMs)}`
    : `The session timeout determines the failover. Also set max-ttl=${exact(maxTtlMs)} in the store URL.`
}

export function formatReport(report: TuneReport): string {
  const { store, durationMs, heartbeat, pauses, recommended, reasons, warnings } = report
  const { samples, enoughSamples, p50Ms, p99Ms, maxMs } = heartbeat
  const { ttlMs, renewEveryMs, toleratedPauseMs, failoverMs } = recommended
  const p99 = enoughSamples ? `, p99 ${formatLatency(p99Ms)}` : ''
  const sections = [
    [`${store}: ${samples} ${samples === 1 ? 'renewal' : 'renewals'} in ${formatDuration(durationMs)}`],
    formatHistogram(heartbeat.histogram),
    [
      `heartbeat latency  median ${formatLatency(p50Ms)}${p99}, max ${formatLatency(maxMs)}`,
      ...(pauses
        ? [`longest pause      event loop ${formatLatency(pauses.eventLoopMs)}, GC ${formatLatency(pauses.gcMs)}`]
        : []),
    ],
    report.commandFailure
      ? []
      : [
          `recommended TTL    ${exact(ttlMs)} (--ttl ${exact(ttlMs)}, or ttlMs: ${ttlMs})`,
          `heartbeat          every ${formatDuration(renewEveryMs)}, the default for this TTL`,
          `tolerated pause    ${formatDuration(toleratedPauseMs)}`,
          `failover           up to ${formatDuration(failoverMs)} after a holder hangs or its host fails`,
        ],
    reasons,
    warnings.map((warning) => `warning: ${warning}`),
  ]
  return sections
    .filter((lines) => lines.length > 0)
    .map((lines) => `${lines.map(printable).join('\n')}\n`)
    .join('\n')
}

function formatHistogram(buckets: Heartbeat['histogram']): string[] {
  const highest = Math.max(...buckets.map(({ count }) => count))
  return buckets.map(({ upToMs, count }) => {
    const bar = '█'.repeat(Math.ceil((count / highest) * BAR_WIDTH))
    return `  ≤ ${formatLatency(upToMs).padStart(5)} ${String(count).padStart(6)} ${bar}`.trimEnd()
  })
}

const formatLatency = (ms: number): string => (ms < 10 ? `${Number(ms.toPrecision(2))}ms` : formatDuration(ms))
