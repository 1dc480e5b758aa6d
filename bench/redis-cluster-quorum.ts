/**
 * A Cluster gets smaller batches than a single server, because holdfast spreads the keys over 64 hash slots. A quorum
 * of Clusters therefore gains only with more than two masters in each. To size one, multiply the wanted rate by the CPU
 * time per lease that this benchmark reports for servers and for clients. The result is the number of fully busy
 * masters in each Cluster, and of client processes. It is a calculation: the test machine has too few cores to measure
 * such a rate.
 */
import { type RedisServer, redisServer } from '../lab/torture/servers/redis.js'
import { redisCluster } from '../lab/torture/servers/redis-cluster.js'
import { formatNumber, table } from '../scripts/results/table.js'
import { commandCounts, executed, serverCpuUs } from './support/redis-counters.js'
import { portsOf } from './support/relay.js'
import { middle } from './support/rounds.js'
import { Worker } from './support/workers.js'

export const summary = 'CPU time per lease in a quorum of three Clusters, and what 300,000 a second need: [ROUNDS]'

const TARGET_PER_SECOND = 300_000
/** A quorum sends no more calls than this at a time. */
const IN_FLIGHT = 512

/** Without `masters`, each member is a single server. */
async function startQuorum(masters?: number) {
  const startMember = async (): Promise<readonly RedisServer[]> =>
    masters ? (await redisCluster({ masters, replicas: false, nodeTimeoutMs: 15_000 })).servers : [await redisServer()]
  const members = await Promise.all([startMember(), startMember(), startMember()])
  const seeds = members.flatMap((servers) => servers.slice(0, 1))
  return {
    name: masters ? `Cluster of ${masters}` : 'One server',
    servers: members.flat(),
    worker: new Worker('holdfast', { ports: portsOf(seeds, []), ttlMs: 30_000, isClusterQuorum: !!masters }),
  }
}

async function measure({ servers, worker }: Awaited<ReturnType<typeof startQuorum>>) {
  const readTotals = async () => {
    const totals = { cpuUs: 0, scripts: 0 }
    for (const server of servers) {
      totals.cpuUs += await serverCpuUs(server)
      totals.scripts += executed(new Map(), await commandCounts(server), ['evalsha']).sent
    }
    return totals
  }
  const before = await readTotals()
  const { total, cpuUs } = await worker.run('cycles', { inFlight: IN_FLIGHT, warmMs: 300, ms: 1_500 })
  const after = await readTotals()
  // Each lease reaches one master of each member, with two requests.
  const visits = 3 * total
  return {
    batchSize: (2 * visits) / (after.scripts - before.scripts),
    masterUs: (after.cpuUs - before.cpuUs) / visits,
    clientUs: cpuUs,
  }
}

export async function run([rounds = '7']: readonly string[]): Promise<void> {
  if (!/^[1-9]\d*$/.test(rounds)) throw new Error(`ROUNDS must be a positive integer, but got ${rounds}`)
  const quorums = await Promise.all([undefined, 1, 2, 4, 8].map(startQuorum))
  try {
    const cases = quorums.map((quorum) => ({ ...quorum, results: [] as Awaited<ReturnType<typeof measure>>[] }))
    for (const each of cases) await each.worker.run('cycles', { inFlight: IN_FLIGHT, warmMs: 0, ms: 3_000 })
    for (let round = 0; round < Number(rounds); round++)
      for (const each of cases) each.results.push(await measure(each))
    const rows = cases.map(({ name, results }) => {
      const times = [middle(results, (each) => each.masterUs), middle(results, (each) => each.clientUs)]
      const cores = times.map((us) => `${Math.ceil((us * TARGET_PER_SECOND) / 1e6)}`)
      return [name, ...[middle(results, (each) => each.batchSize), ...times].map(formatNumber), ...cores]
    })
    const head = ['Each member', 'Batch size', 'Master µs/lease', 'Client µs/lease']
    console.log(table([...head, 'Calculated: masters per member', 'Calculated: client processes'], rows))
  } finally {
    await Promise.all(quorums.map(({ worker }) => worker.end()))
    await Promise.all(quorums.flatMap(({ servers }) => servers.map((server) => server.end())))
  }
}
