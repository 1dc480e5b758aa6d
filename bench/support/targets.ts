/** Collects comparisons with the project's performance targets, for a summary at the end of a run. */

import { table } from '../../scripts/results/table.js'
import type { Median } from './median.js'
import { interval } from './rounds.js'

const rows: string[][] = []

/** Does nothing if a contestant of the comparison was not measured. */
export function recordTarget(
  what: string,
  result: Median | undefined,
  bound: 'at least' | 'at most',
  target: number,
): void {
  if (!result) return
  const isMet = bound === 'at least' ? result.median >= target : result.median <= target
  rows.push([what, interval(result), `${bound} ${target.toFixed(2)}`, isMet ? 'yes' : 'no'])
}

export function printTargets(): void {
  if (rows.length > 0) console.log(`\nTargets\n\n${table(['', 'measured', 'target', 'met'], rows)}`)
}
