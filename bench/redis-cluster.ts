import { redisCluster } from '../lab/torture/servers/redis-cluster.js'
import { loopbackOptions, onlyAmong, type RedisOptions, USAGE } from './support/redis-options.js'
import { ThroughputBench } from './support/redis-throughput.js'

export const summary = `total throughput of several client processes, on a Redis Cluster of three masters: ${USAGE}`

const PROCESSES = 3

export const run = (args: readonly string[]): Promise<void> => measure(loopbackOptions(args))

export async function measure(options: RedisOptions): Promise<void> {
  const cluster = await redisCluster({ replicas: false, nodeTimeoutMs: 15_000 })
  const masters = cluster.servers.length
  const bench = new ThroughputBench(cluster.servers, onlyAmong(options, 'raw', 'holdfast'), {
    processes: PROCESSES,
    isCluster: true,
  })
  try {
    await bench.warmUp()
    for (const inFlight of options.inFlight) {
      const title = `Cluster of ${masters} masters, ${PROCESSES} processes with ${inFlight} in flight each`
      await bench.measure(title, inFlight)
    }
  } finally {
    await bench.end()
    await cluster.end()
  }
}
