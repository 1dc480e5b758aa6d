import { clusterTopology } from '../../test/support/redis/cluster-topology.js'
import { type FailoverReport, failovers } from '../../test/support/redis/failover.js'
import { sentinelTopology } from '../../test/support/redis/sentinel-topology.js'

export const summary =
  'masters killed under load, with replication and without: fences hold, and old holders hear of it in time'

const TTL_MS = 3_000
/** A busy machine. */
const SLACK_MS = 150
const TOPOLOGIES = [sentinelTopology, clusterTopology]

export async function run([rounds = '10']: readonly string[]): Promise<void> {
  for (const make of TOPOLOGIES) {
    const topology = await make()
    try {
      for (const stalled of [false, true]) {
        const report = await failovers(topology, { rounds: Number(rounds), stalled, ttlMs: TTL_MS })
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
      `two held at once ${overlaps.length} times; a guarded resource accepted ${acceptedWrites} writes and refused ${refusedWrites} stale ones; ` +
      `fences repeated or gone back: ${wrongFences.length}; leases lost with the master: ${lost}${lost > 0 ? ` (${[...new Set(reasons)].join(', ')})` : ''}; ` +
      `old holders heard of it within ${report.heardAfterMs.toFixed(0)} ms of the new master (heartbeat ${report.heartbeatMs.toFixed(0)} ms); ` +
      `held again at latest ${report.replacedAfterMs.toFixed(0)} ms after the kill`,
  )
}

function check({ wrongFences, heardAfterMs, heartbeatMs, lost, rounds }: FailoverReport, stalled: boolean): void {
  if (wrongFences.length > 0) throw new Error(wrongFences.join('\n'))
  if (heardAfterMs > heartbeatMs + SLACK_MS) throw new Error(`heard of its loss after ${heardAfterMs} ms only`)
  if (stalled && lost < rounds)
    throw new Error(`only ${lost} of ${rounds} leases were lost: replication was not stalled`)
}
