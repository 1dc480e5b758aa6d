/** The servers and the configuration of a round. */
import { DEFAULTS } from '../../../src/core/options.js'
import type { FaultName, LaunchKind, ReplicationMode } from '../../torture/names.js'
import type { Client, Spread } from './clients.js'
import type { PulseName } from './storm.js'

export const ROUNDS_PER_SITE = 4
export const WORKLOADS = ['keys', 'groups', 'permits', 'read-write', 'election', 'once', 'schedule'] as const
export type Workload = (typeof WORKLOADS)[number]
/** The period of the `once` workload. */
export const SLOT_MS = 250

/** The servers that consecutive rounds share. */
export interface Site {
  readonly kind: LaunchKind
  readonly maxTtlMs: number
  readonly replication: ReplicationMode | undefined
}

export interface Plan extends Site {
  readonly seed: number
  readonly round: number
  readonly spread: Spread
  readonly clients: readonly Client[]
  readonly parameters: Readonly<Record<string, unknown>>
  readonly labels: 'fixed' | 'alternating' | 'unique'
  readonly hasThread: boolean
  readonly workloads: readonly Workload[]
  readonly fencedReads: boolean
  /** Set if the wall clocks are wrong: how far each worker's is ahead of the servers'. */
  readonly clockSkewsMs: readonly number[] | undefined
  /** The rate of calls on free keys, and how many workers make them. */
  readonly callsPerSecond: number
  readonly callers: number
  /** How often each worker asks for one of many shared keys, whether or not its earlier calls have ended. */
  readonly triesPerSecond: number
  /** The brief faults of the storm, and how many workers they hit. An undisturbed round has none. */
  readonly pulses: readonly PulseName[]
  readonly targets: number
  /** The fault of `holdfast torture` that follows the storm. */
  readonly fault: FaultName | undefined
  readonly losesServer: boolean
}

export type WorkerPlan = Plan & Client
export const planOf = (plan: Plan, worker: number): WorkerPlan => ({ ...plan, ...(plan.clients[worker] as Client) })

/** A run on a busy client can keep the job's key for its work, its minimum hold and this many round trips. */
const RUN = { baseMs: 500, roundTrips: 20 }

/** The period of the scheduled job. It divides a minute, and outlasts a run of the most distant worker. */
export function jobPeriodSeconds({ clients }: Pick<Plan, 'clients'>): number {
  const runMs = RUN.baseMs + RUN.roundTrips * Math.max(...clients.map(({ latencyMs }) => latencyMs))
  return [1, 2, 3, 4, 5, 6, 10].find((seconds) => seconds * 1_000 >= runMs) ?? 60
}

export function timesOf({ ttlMs, leases }: Pick<Client, 'ttlMs' | 'leases'>) {
  const {
    callTimeoutMs = DEFAULTS.callTimeoutMs(ttlMs),
    renewEveryMs = DEFAULTS.renewEveryMs(ttlMs),
    driftRatio = DEFAULTS.driftRatio,
    marginMs = DEFAULTS.marginMs,
    lockDelayMs = DEFAULTS.lockDelayMs,
  } = leases as Record<string, number | undefined>
  return { callTimeoutMs, renewEveryMs, lockDelayMs, validityMs: ttlMs * (1 - driftRatio) - marginMs }
}
