/** Finds the workers and workloads that have got no lease. */
import { type Hold, WORKERS, workerName } from '../../torture/history.js'
import type { Workload } from './plan.js'

export const ALL_WORKERS = Array.from({ length: WORKERS }, (_, index) => index)
/** One worker may win every slot or term of the others. */
const WITH_TURNS: readonly Workload[] = ['keys', 'groups', 'permits', 'read-write']

export const rivalsOf = (worker: number): number[] => ALL_WORKERS.filter((each) => each !== worker)

/** Each pair of workers has a key of its own, because the pauses of a third would let a starving one in. */
export const pairKey = (a: number, b: number): string => `pair-${Math.min(a, b) + 1}-${Math.max(a, b) + 1}`

/** The keys of a workload begin with its name. */
export function missingTurns(workloads: readonly Workload[], holds: readonly Hold[]): string[] {
  const ofWorkloads = workloads.flatMap((name) => {
    const own = holds.filter(({ key }) => key.startsWith(name))
    if (own.length === 0) return `the ${name} workload got no lease`
    const sides = name === 'read-write' ? ['read', 'write'] : []
    return [
      ...sides
        .filter((side) => !own.some(({ isShared }) => !!isShared === (side === 'read')))
        .map((side) => `the ${side} workload got no lease`),
      ...(WITH_TURNS.includes(name) ? ALL_WORKERS : [])
        .filter((worker) => !own.some((hold) => hold.worker === worker))
        .map((worker) => `${workerName(worker)} got no lease in the ${name} workload`),
    ]
  })
  // Being first at a free key is no turn.
  const ofPairs = ALL_WORKERS.flatMap((worker) =>
    rivalsOf(worker).flatMap((rival) => {
      const key = pairKey(worker, rival)
      const order = holds.filter((hold) => hold.key === key).map((hold) => hold.worker)
      if (order.length === 0) return `${workerName(worker)} did not get "${key}"`
      const first = order.indexOf(rival)
      if (first < 0 || order.includes(worker, first)) return []
      return `${workerName(worker)} got no turn on "${key}" while ${workerName(rival)} got ${order.length - first}`
    }),
  )
  return [...ofWorkloads, ...ofPairs]
}
