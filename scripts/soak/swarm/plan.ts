/** The servers and the configuration of a round. */
import { DEFAULTS } from '../../../src/core/options.js'
import type { FaultName, Kind, ReplicationMode } from '../../../src/torture/names.js'
import type { Client, Spread } from './clients.js'
import type { PulseName } from './storm.js'

export const ROUNDS_PER_SITE = 4
export const WORKLOADS = ['keys', 'groups', 'permits', 'read-write', 'election', 'once', 'schedule'] as const
export type Workload = (typeof WORKLOADS)[number]

/** The servers that consecutive rounds share. */
export interface Site {
  readonly kind: Kind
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
