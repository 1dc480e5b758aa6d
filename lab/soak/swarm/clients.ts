/** Draws what distinguishes the workers of a round. */
import type { SeededRandom } from '../../../src/verification/simulation/random.js'
import { WORKERS } from '../../torture/history.js'
import type { LaunchKind } from '../../torture/names.js'
import { callTimeoutsOf, pick } from './choices.js'

const TTLS_MS = [1_000, 1_500, 2_000, 3_000, 4_000, 5_000, 8_000]
const LATENCIES_MS = [1, 3, 10, 20, 40, 60, 100, 250]
export const CAS_KINDS: readonly LaunchKind[] = ['kubernetes', 'mongodb', 'dynamodb']
/** A call costs these several times the CPU time that it costs the others. */
export const COSTLY: readonly LaunchKind[] = ['redlock', 'redlock-cluster', 'etcd', 'zookeeper', ...CAS_KINDS]

export interface Position {
  readonly ttlMs: number
  readonly latencyMs: number
}

export interface Client extends Position {
  readonly quorum: Readonly<Record<string, unknown>>
  readonly leases: Readonly<Record<string, unknown>>
  readonly calls: Readonly<Record<string, unknown>>
  /** An eager worker asks again as soon as it has released, and has several callers on a key. */
  readonly isEager: boolean
  /** The longest of its ordinary holds. */
  readonly holdMs: number
  /** Set if the store runs on the pool of an application, which saturates it once. */
  readonly poolSize: number | undefined
  /** Set if the worker runs a release instead of the build under test. */
  readonly release?: { readonly name: string; readonly root: string } | undefined
}

/** Independent draws rarely put the extremes side by side, so `opposite` does. */
export const SPREADS = ['equal', 'independent', 'independent', 'opposite', 'opposite'] as const
export type Spread = (typeof SPREADS)[number]

export function drawPositions(random: SeededRandom, spread: Spread, kind: LaunchKind, maxTtlMs: number): Position[] {
  const minTtlMs = COSTLY.includes(kind) ? 2_000 : 0
  const ttlsAt = (latencyMs: number) =>
    TTLS_MS.filter((ttlMs) => minTtlMs <= ttlMs && ttlMs <= maxTtlMs).filter(
      (ttlMs) => callTimeoutsOf({ kind, latencyMs, ttlMs }).length > 0,
    )
  const latencies = kind === 'sqlite' ? [0] : LATENCIES_MS.filter((ms) => ttlsAt(ms).length > 0)
  const offset = random.fork('order').below(WORKERS)
  return Array.from({ length: WORKERS }, (_, worker) => {
    const own = random.fork(spread === 'equal' ? 'all' : `${worker}`)
    const end = spread === 'opposite' ? [0, -1][(worker + offset) % WORKERS] : undefined
    const choose = (values: readonly number[]) => (end === undefined ? pick(own, values) : (values.at(end) as number))
    const latencyMs = choose(latencies)
    return { latencyMs, ttlMs: choose(ttlsAt(latencyMs)) }
  })
}
