import { clusterTopology } from '../../test/support/redis/cluster-topology.js'
import { type FailoverReport, runFailovers } from '../../test/support/redis/failover.js'
import { sentinelTopology } from '../../test/support/redis/sentinel-topology.js'

export const summary =
  'kills masters under load, with normal and stalled replication; checks fencing tokens and loss detection'

const TTL_MS = 3_000
/** Tolerance for a busy machine. */
const SLACK_MS = 150
const TOPOLOGIES = [sentinelTopology, clusterTopology]

export async function run([rounds = '10']: readonly string[]): Promise<void> {
  for (const make of TOPOLOGIES) {
    const topology = await make()
    try {
      for (const stalled of [false, true]) {
        const report = await runFailovers(topology, { rounds: Number(rounds), stalled, ttlMs: TTL_MS })
        show(`${topology.name}, replication ${stalled ? 'stalled' : 'normal'}`, report)
        check(report, stalled)
      }
    } finally {
      await topology.end()
    }
  }
}

function show(what: string, report: FailoverReport): void {
  const { rounds, grants, lost, reasons, overlaps, refusedWrites, acceptedWrites, wrongFences } = report
  console.log(
    `${what}: ${rounds} masters killed, ${grants} grants, TTL ${TTL_MS} ms; ` +
      `${overlaps.length} overlaps; ${acceptedWrites} writes accepted, ${refusedWrites} rejected as stale; ` +
      `${wrongFences.length} fencing tokens repeated or decreased; ` +
      `${lost} leases lost${lost > 0 ? ` (${[...new Set(reasons)].join(', ')})` : ''}; ` +
      `losses detected within ${report.notifiedAfterMs.toFixed(0)} ms of promotion ` +
      `(heartbeat ${report.heartbeatMs.toFixed(0)} ms); ` +
      `key reacquired within ${report.replacedAfterMs.toFixed(0)} ms of the kill`,
  )
}

function check({ wrongFences, notifiedAfterMs, heartbeatMs, lost, rounds }: FailoverReport, stalled: boolean): void {
  if (wrongFences.length > 0) throw new Error(wrongFences.join('\n'))
  if (notifiedAfterMs > heartbeatMs + SLACK_MS) throw new Error(`loss detection took ${notifiedAfterMs} ms`)
  if (stalled && lost < rounds)
    throw new Error(`only ${lost} of ${rounds} leases were lost: replication was not stalled`)
}
