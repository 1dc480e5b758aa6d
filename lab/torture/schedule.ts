import { SeededRandom } from '../../src/verification/simulation/random.js'
import type { FaultName, Workload } from './names.js'

export interface Step {
  readonly fault: FaultName
  readonly workload: Workload
  /** How many times this fault has been drawn before. */
  readonly occurrence: number
  readonly random: SeededRandom
}

/** Faults that start a process are drawn less often. */
const WEIGHTS: Partial<Record<FaultName, number>> = {
  'kill-holder': 4,
  'kill-waiter': 2,
  'pause-waiter': 4,
  restart: 1,
  'restart-empty': 1,
  failover: 1,
  'clock-step': 1,
  'minority-down': 1,
  'read-only': 1,
  'isolate-primary': 1,
  'lagging-replica': 1,
  'stalled-replica': 1,
}
const DEFAULT_WEIGHT = 5

/** Yields every fault once, and then shuffled rounds by weight. Each fault goes through the workloads in turn. */
export function* schedule(seed: number, faults: readonly FaultName[], workloads: readonly Workload[]): Generator<Step> {
  const random = new SeededRandom(seed)
  const weighted = faults.flatMap((fault) => Array<FaultName>(WEIGHTS[fault] ?? DEFAULT_WEIGHT).fill(fault))
  const counts = new Map<FaultName, number>()
  for (let round = [...faults]; round.length > 0; round = round.length > 0 ? round : [...weighted]) {
    const [fault] = round.splice(random.below(round.length), 1) as [FaultName]
    const occurrence = counts.get(fault) ?? 0
    counts.set(fault, occurrence + 1)
    const workload = workloads[(seed + faults.indexOf(fault) + occurrence) % workloads.length] as Workload
    yield { fault, workload, occurrence, random: random.fork(`${fault}/${occurrence}`) }
  }
}
