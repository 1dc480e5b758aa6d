import { markdown } from '../torture/runs.js'
import type { Build } from './build.js'
import { nameOf } from './cells.js'
import type { Worsening } from './judge.js'
import { FIGURES, type Figure } from './outcome.js'
import { findExcuse, isPromised } from './trade-offs.js'
import { isStalled, type Row } from './trials.js'

type Builds = readonly Pick<Build, 'name' | 'uncaught'>[]

const TOTALS: readonly Figure[] = ['lost', 'crashed', 'closeFailed', 'endFailed', 'failed', 'appFailed', 'logins']
/** A stall harms all builds alike, and so can hide a difference. */
const MAX_STALLED_SHARE = 0.05

function describe(builds: Builds, { cell, regression, repeats }: Row, { figure, against }: Worsening): string {
  const series = (index: number) =>
    `${repeats.map((trial) => trial.at(index)?.[figure]).join(', ')} on ${builds.at(index)?.name}`
  const details = [
    `${FIGURES[figure]}: ${series(against)}; ${series(-1)}`,
    repeats.map((trial) => trial.at(-1)?.errors[figure]).find(Boolean),
    regression && `In this cell, ${regression}.`,
  ]
  return [`- \`${nameOf(cell)}\``, ...details.filter(Boolean)].join('\n  - ')
}

/** Adds up the first trial of each cell. */
function totals(builds: Builds, rows: readonly Row[]): string {
  const sums = (figure: Figure, some = rows) =>
    builds.map((_, i) => some.reduce((sum, { first }) => sum + Number(first[i]?.[figure]), 0))
  const promised = rows.filter(({ cell }) => isPromised(cell))
  return markdown(
    [`In ${rows.length} cells`, ...builds.map(({ name }) => name)],
    [
      ["Leases lost within the manual's limits", ...sums('lost', promised)],
      ...TOTALS.map((each) => [FIGURES[each], ...sums(each)]),
    ],
  )
}

/** The exit code is 1 if the last build is worse than another, and 2 if the machine was too busy to tell. */
export function report(builds: Builds, rows: readonly Row[]): { text: string; exitCode: number } {
  const found = rows.flatMap((row) =>
    row.worsenings.map((each) => ({
      text: describe(builds, row, each),
      excuse: findExcuse(row.cell, each.figure, String(builds[each.against]?.name)),
    })),
  )
  const listed = (excuse?: string) => found.filter((each) => each.excuse === excuse).map(({ text }) => text)
  const worse = [...listed(), ...new Set(builds.at(-1)?.uncaught.map((stack) => `- Uncaught: ${stack}`))]
  const excuses = new Set(found.flatMap(({ excuse }) => excuse ?? []))
  const stalled = rows.filter(({ cell, first, repeats }) => [first, ...repeats].some((each) => isStalled(cell, each)))
  const isInconclusive = stalled.length > rows.length * MAX_STALLED_SHARE
  const paragraphs = [
    totals(builds, rows),
    ...[...excuses].flatMap((excuse) => [`**Accepted.** ${excuse}`, listed(excuse).join('\n')]),
    ...(worse.length > 0 ? ['**Worse, and not accepted:**', worse.join('\n')] : []),
    `Worse outcomes: ${worse.length}. Accepted ones: ${found.length - listed().length}.`,
    `Cells that the machine kept stalling: ${stalled.length}.`,
    ...(isInconclusive ? ['The run is inconclusive. Repeat it on an idle machine.'] : []),
  ]
  return { text: paragraphs.join('\n\n'), exitCode: worse.length > 0 ? 1 : isInconclusive ? 2 : 0 }
}
