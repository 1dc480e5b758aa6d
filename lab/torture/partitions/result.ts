import { conflicts, type History, type Hold, nextByNewPrimary } from '../history.js'

/** Measures each cycle that isolated a primary. Times count from the cut. */
export function partitionsResult({ cycles, holds, endedAt }: History) {
  return cycles.flatMap((cycle, index) => {
    const { fault, hold, from, healedAt, partition } = cycle
    if (!partition) return []
    const nextFaultAt = cycles[index + 1]?.from ?? endedAt
    const affected = holds.filter((each) => each.until >= from && each.from < nextFaultAt)
    const next = nextByNewPrimary(affected, cycle, partition)
    const since = (at: number) => Math.round(Math.min(at, endedAt) - from)
    return {
      fault,
      workload: hold.workload,
      // A worker can find the new primary before the harness does.
      newPrimaryMs: since(Math.min(partition.promotedAt, next?.from ?? Infinity)),
      newHolderMs: next && next.from < healedAt ? since(next.from) : null,
      oldLeaseMs: Math.max(since(hold.until), 0),
      keptLease: hold.state !== 'lost',
      overlapMs: Math.round(longestOverlapMs(affected)),
      healedMs: since(healedAt),
    }
  })
}

function longestOverlapMs(holds: readonly Hold[]): number {
  let longest = 0
  for (const [index, one] of holds.entries())
    for (const other of holds.slice(0, index).filter((each) => conflicts(each, one)))
      longest = Math.max(longest, Math.min(one.until, other.until) - Math.max(one.from, other.from))
  return longest
}
