import { fencesOverRestarts } from '../../test/support/quorum/fences.js'

export const summary =
  'fences of a quorum of three Redis servers that come back empty in turn: 10000 leases, or as many as given'

export async function run([turns = '10000']: readonly string[]): Promise<void> {
  const report = await fencesOverRestarts({ turns: Number(turns), restarts: 3 })
  const { overlaps, fencesOutOfOrder, errors } = report
  console.log(
    `${report.turns} leases by 4 processes on 4 keys, ${report.restarts} members came back empty; fences that did not grow: ${fencesOutOfOrder.length}; ` +
      `two held at once: ${overlaps.length}; no verdict: ${errors.length}; longest free while all wanted it: ${report.longestFreeMs.toFixed(0)} ms`,
  )
  if (overlaps.length + fencesOutOfOrder.length > 0) throw new Error([...overlaps, ...fencesOutOfOrder].join('\n'))
}
