import type { Acquisition } from '../jobs/contend.js'
import { ascending, quantile } from './quantile.js'

export interface HandoffStats {
  readonly perSecond: number
  readonly gapP50Ms: number
  readonly gapP99Ms: number
  readonly longestWaitMs: number
  /** The highest and lowest number of acquisitions by a single waiter. */
  readonly most: number
  readonly fewest: number
  /** The number of waiters that never acquired the key. */
  readonly starved: number
  /** How often two holders overlapped. */
  readonly overlaps: number
  readonly acquisitions: number
}

/** Summarizes the acquisitions between `from` and `until`. `all` may be in any order. */
export function summarizeHandoffs(
  all: readonly Acquisition[],
  waiters: number,
  from: number,
  until: number,
): HandoffStats {
  const acquisitions = all.filter((each) => each.held >= from && each.held < until).sort((a, b) => a.held - b.held)
  const gaps: number[] = []
  let overlaps = 0
  acquisitions.reduce((before, each) => {
    if (each.held < before.freed) overlaps++
    // Consecutive acquisitions by one waiter include its think time, so they are not a handoff.
    if (each.waiter !== before.waiter) gaps.push(each.held - before.freed)
    return each
  })
  const counts = new Map<string, number>()
  for (const { waiter } of acquisitions) counts.set(waiter, (counts.get(waiter) ?? 0) + 1)
  const byCount = ascending([...counts.values()])
  const sorted = ascending(gaps)
  const waiting = all.filter((each) => each.requested < until && each.held >= from)
  return {
    perSecond: acquisitions.length / ((until - from) / 1000),
    gapP50Ms: quantile(sorted, 0.5),
    gapP99Ms: quantile(sorted, 0.99),
    longestWaitMs: Math.max(...waiting.map((each) => Math.min(each.held, until) - each.requested)),
    most: byCount.at(-1) ?? 0,
    fewest: counts.size < waiters ? 0 : (byCount[0] ?? 0),
    starved: waiters - counts.size,
    overlaps,
    acquisitions: acquisitions.length,
  }
}
