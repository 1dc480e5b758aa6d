import { Redis } from 'ioredis'

/** All contestants use the same ioredis version, with its default settings. */
export const connectAll = (ports: readonly number[]): Promise<Redis[]> => Promise.all(ports.map(connect))

export async function connect(port: number): Promise<Redis> {
  const redis = new Redis({ port, host: '127.0.0.1', lazyConnect: true })
  await redis.connect()
  return redis
}
