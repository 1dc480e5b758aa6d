/** Parses and validates the options of `holdfast torture`. */

import { usageError } from '../../../src/cli/exit.js'
import { has, type Parsed } from '../../../src/cli/parser/args.js'
import { readFlags } from '../../../src/cli/parser/flags.js'
import { isFile, resolveTarget, type Target } from '../../../src/cli/stores/target.js'
import { formatExactDuration, parseDuration } from '../../../src/connect/duration.js'
import { DEFAULTS } from '../../../src/core/options.js'
import { systemEnvironment } from '../../../src/runtime/environment.js'
import { WORKERS } from '../../torture/history.js'
import {
  CONSENSUS_KINDS,
  type FaultName,
  isReplicationFault,
  type LaunchKind,
  REPLICATION_FAULTS,
  type ReplicationMode,
} from '../../torture/names.js'
import { TORTURE_FLAGS } from './spec.js'

const DEFAULT_DURATION_MS = 60_000
const TTL_RANGE_MS = { min: 200, max: 30_000 }
const MAX_LATENCY_MS = 500
/** A call takes several round trips, and times out after a fraction of the TTL. */
const TTL_IN_ROUND_TRIPS = { min: 20, default: 50 }
const MIN_DEFAULT_TTL_WITH_LATENCY_MS = 3_000

/** A shorter lease would end before the launched servers have replaced a primary, whatever the store did. */
const REPLICATION_TTL_MS = 5_000

export type Options = ReturnType<typeof parseOptions>

export function parseOptions(parsed: Parsed) {
  if (has(parsed, 'launch') === has(parsed, 'store'))
    throw usageError('pass either --launch KIND or --store URL; for example: holdfast torture --launch sqlite')
  const flags = readFlags(parsed, TORTURE_FLAGS)
  const { cycles, faults, durationMs = cycles ? undefined : DEFAULT_DURATION_MS } = flags
  if (flags.workload && flags.workloads) throw usageError('pass either --workload or --workloads')
  const named = flags.workloads ?? flags.workload
  const isService = named?.includes('service') ?? false
  if (isService && named?.length !== 1)
    throw usageError('the service workload cannot be combined with others; pass only --workload service')
  if (faults?.length === 0 && !isService) throw usageError('--faults none needs --workload service')
  if (faults?.length === 0 && cycles) throw usageError('--cycles counts faults; with --faults none, use --duration')
  const source = flags.launch ?? parseTarget(parsed)
  const latencyMs = flags.latency === undefined ? undefined : parseLatency('--latency', flags.latency)
  if (latencyMs && (typeof source === 'string' ? source === 'sqlite' : isFile(source)))
    throw usageError('--latency needs a network store, but SQLite is a local file')
  const replication = chooseReplication(flags.replication, source, faults ?? [])
  const ttlMs = chooseTtl(flags.ttlMs, Math.max(...(latencyMs ?? [0])), isService)
  return {
    source,
    replication,
    cycles,
    durationMs,
    ttlMs: ttlMs ?? (replication && REPLICATION_TTL_MS),
    latencyMs,
    seed: flags.seed ?? Math.floor(systemEnvironment().random.next() * 1_000_000),
    faults,
    isService,
    hasThread: flags.heartbeat === 'thread',
    hasStandbyThread: flags.heartbeat === 'standby-thread',
    workloads: isService ? undefined : named?.filter((name) => name !== 'service'),
    label: flags.label ?? null,
    report: flags.report,
    historyFile: flags.history,
    json: has(parsed, 'json'),
  }
}

/** Returns `undefined` if no fault needs relays between the servers. */
function chooseReplication(
  given: ReplicationMode | undefined,
  source: LaunchKind | Target,
  faults: readonly FaultName[],
): ReplicationMode | undefined {
  const isNeeded = faults.some(isReplicationFault)
  if (given && !isNeeded) throw usageError(`--replication needs --faults with one of ${REPLICATION_FAULTS.join(', ')}`)
  if (!isNeeded || typeof source !== 'string') return undefined
  if (!CONSENSUS_KINDS.some((kind) => kind === source)) return given ?? 'async'
  if (given === 'async') throw usageError(`the ${source} store always waits for a majority; remove --replication async`)
  return 'sync'
}

/** Returns `undefined` for the deployment's default. */
function chooseTtl(given: number | undefined, latencyMs: number, isService: boolean): number | undefined {
  if (given === undefined) {
    if (isService) return DEFAULTS.ttlMs
    return latencyMs > 0 ? Math.max(MIN_DEFAULT_TTL_WITH_LATENCY_MS, TTL_IN_ROUND_TRIPS.default * latencyMs) : undefined
  }
  if (given < TTL_RANGE_MS.min || given > TTL_RANGE_MS.max)
    throw usageError('--ttl must be from 200ms to 30s, because most faults last longer than one TTL')
  const minMs = TTL_IN_ROUND_TRIPS.min * latencyMs
  if (given < minMs)
    throw usageError(`--ttl must be at least ${formatExactDuration(minMs)} at this --latency, or calls would time out`)
  return given
}

/** Returns the latency of each worker. */
function parseLatency(option: string, text: string): number[] {
  const list = text.split(',').map((each) => parseDuration(option, each))
  if (list.length !== 1 && list.length !== WORKERS)
    throw usageError(`${option} takes one duration, or one for each of the ${WORKERS} workers, as in 2ms,30ms,80ms`)
  if (list.some((ms) => ms > MAX_LATENCY_MS))
    throw usageError(`${option} must be at most ${MAX_LATENCY_MS}ms, but got ${JSON.stringify(text)}`)
  return Array.from({ length: WORKERS }, (_, index) => list[index % list.length] as number)
}

/** `HOLDFAST_STORE` often names a production server, so it is used only on request. */
function parseTarget(parsed: Parsed): Target {
  if (parsed.options.get('store')?.join() !== 'env') {
    const target = resolveTarget(parsed)
    // Other commands select the variable's quorum by having no flag.
    return target.args.includes('--store') ? target : { ...target, args: ['--store', 'env'] }
  }
  if (process.env.HOLDFAST_STORE === undefined) throw usageError('--store env needs HOLDFAST_STORE, which is not set')
  return { ...resolveTarget({ ...parsed, options: new Map() }), args: ['--store', 'env'] }
}
