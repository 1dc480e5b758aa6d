/** Decides from repeated trials whether a cell has got worse. */
import type { Cell } from './cells.js'
import { FIGURE_NAMES, type Figure, type Outcome } from './outcome.js'

/** One simultaneous run of a cell on every build. The last build is the one under test. */
export type Trial = readonly Outcome[]

export interface Worsening {
  readonly figure: Figure
  /** The index of the build that did better. */
  readonly against: number
}

/** By how much a figure may exceed `before` through timing alone. */
function tolerance(cell: Cell, figure: Figure, before: number): number {
  const appFailed = cell.fault === 'none' ? 0 : 2
  const failed = cell.program === 'locks' ? appFailed : 0
  const tolerances: Partial<Outcome> = { failed, appFailed, exitMs: 2_000, peak: 3, logins: 10 + before / 2 }
  return tolerances[figure] ?? 0
}

/** Returns the figures that are worse in at least `least` trials. A trial that shows the opposite cancels one. */
export function findWorsenings(cell: Cell, trials: readonly Trial[], least: number): Worsening[] {
  const isWorse = ({ figure, against }: Worsening) => {
    const exceeds = (a: Outcome, b: Outcome) => Number(a[figure] > b[figure] + tolerance(cell, figure, b[figure]))
    const pairs = trials.map((trial) => [trial[against], trial.at(-1)] as [Outcome, Outcome])
    // One overlap is enough, because it concerns safety.
    const needed = figure === 'overlaps' ? 1 : least
    return pairs.reduce((sum, [older, newer]) => sum + exceeds(newer, older) - exceeds(older, newer), 0) >= needed
  }
  const others = trials[0]?.slice(0, -1) ?? []
  return others.flatMap((_, against) => FIGURE_NAMES.map((figure) => ({ figure, against }))).filter(isWorse)
}
