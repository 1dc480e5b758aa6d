import { fencesOverRestarts } from '../../test/support/quorum/fences.js'

export const summary = 'check fencing tokens on a Redis quorum during rolling restarts with data loss [leases: 10000]'

export async function run([grants = '10000']: readonly string[]): Promise<void> {
  const report = await fencesOverRestarts({ grants: Number(grants), restarts: 3 })
  const { overlaps, fencesOutOfOrder, errors } = report
  console.log(
    `${report.grants} leases by 4 processes on 4 keys, ${report.restarts} restarts; ` +
      `tokens out of order: ${fencesOutOfOrder.length}; overlaps: ${overlaps.length}; errors: ${errors.length}; ` +
      `longest idle time under contention: ${report.longestFreeMs.toFixed(0)} ms`,
  )
  if (overlaps.length + fencesOutOfOrder.length > 0) throw new Error([...overlaps, ...fencesOutOfOrder].join('\n'))
}
