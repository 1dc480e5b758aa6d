/** Measures the resources that one process uses while waiting for many keys. */
import { getActiveResourcesInfo } from 'node:process'
import { setTimeout as sleep } from 'node:timers/promises'
import { Redis } from 'ioredis'
import { createLeases } from '../../../src/index.js'
import { redisStore } from '../../../src/stores/redis.js'
import { redisServer } from '../servers/redis.js'

export interface WaiterCosts {
  readonly waiters: number
  readonly connections: number
  readonly channels: number
  /** The total number of Node.js timers. */
  readonly timers: number
  /** Meaningful only with `--expose-gc`. */
  readonly heapBytesPerWaiter: number
  readonly commandsPerSecond: number
  /** The time to serve all waiters after all keys are released at once. */
  readonly servedWithinMs: number
}

const SETTLED_MS = 1_000
const WATCHED_MS = 4_000

export async function measureWaiterCosts(waiters: number): Promise<WaiterCosts> {
  const server = await redisServer()
  const clients = [0, 1].map(() => new Redis({ host: '127.0.0.1', port: server.port, lazyConnect: true }))
  const [holder, waiting] = clients.map((client) =>
    createLeases(redisStore(client, { trustRestart: true }), { ttlMs: 20_000 }),
  )
  if (!holder || !waiting) throw new Error('expected two clients')
  const keys = Array.from({ length: waiters }, (_, i) => `k${i}`)
  const info = async (section: string, name: RegExp) =>
    Number(name.exec(`${await server.send('INFO', section)}`)?.[1] ?? 0)
  const countConnections = async () => (await info('clients', /connected_clients:(\d+)/)) - 1
  const sent = () => info('commandstats', /cmdstat_evalsha:calls=(\d+)/)
  try {
    const held = await Promise.all(keys.map((key) => holder.acquire(key)))
    const [connectionsBefore, heapBefore] = [await countConnections(), heapUsed()]
    const runs = keys.map((key) => waiting.run(key, async () => {}))
    await sleep(SETTLED_MS)
    const heapBytesPerWaiter = (heapUsed() - heapBefore) / waiters
    const connections = (await countConnections()) - connectionsBefore
    const channels = ((await server.send('PUBSUB', 'CHANNELS')) as string[]).length
    const timers = getActiveResourcesInfo().filter((each) => each === 'Timeout').length
    const before = await sent()
    await sleep(WATCHED_MS)
    const commandsPerSecond = ((await sent()) - before) / (WATCHED_MS / 1_000)
    const releasedAt = performance.now()
    await Promise.all([...held.map((lease) => lease.release()), ...runs])
    const servedWithinMs = performance.now() - releasedAt
    return { waiters, connections, channels, timers, heapBytesPerWaiter, commandsPerSecond, servedWithinMs }
  } finally {
    await Promise.all([holder.close(), waiting.close()])
    for (const client of clients) client.disconnect()
    await server.end()
  }
}

function heapUsed(): number {
  globalThis.gc?.()
  return process.memoryUsage().heapUsed
}
