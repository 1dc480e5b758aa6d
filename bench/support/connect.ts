import { Cluster, Redis } from 'ioredis'

/** All contestants use the same ioredis version, with its default settings. */
export const connectAll = (ports: readonly number[]): Promise<Redis[]> =>
  Promise.all(ports.map((port) => connect(port)))

export async function connectCluster(ports: readonly number[]): Promise<Cluster> {
  const cluster = new Cluster(
    ports.map((port) => ({ host: '127.0.0.1', port })),
    { lazyConnect: true },
  )
  await cluster.connect()
  return cluster
}

export async function connect(port: number, enableAutoPipelining = false): Promise<Redis> {
  const redis = new Redis({ port, host: '127.0.0.1', lazyConnect: true, enableAutoPipelining })
  await redis.connect()
  return redis
}
