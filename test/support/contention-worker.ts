/**
 * A worker process for `contention.ts`. Runs several waiters on one key, and logs each hold in a separate SQLite file
 * with its fencing token and its start and end on the host clock.
 */

import { createLeases, type Store, systemEnvironment } from '../../src/index.js'
import { sqliteStore } from '../../src/stores/sqlite.js'
import { openRaw } from './sqlite/raw.js'

export interface WorkerConfig {
  /** The path of a lease file, or the URL of a Redis server. */
  readonly store: string
  readonly holdLog: string
  readonly slot: number
  readonly waiters: number
  readonly ttlMs: number
  readonly holdMs: number
  /** The first waiter never releases its lease. */
  readonly holdsForever: boolean
}

const config = JSON.parse(process.argv[2] ?? '{}') as WorkerConfig
const { clock, host } = systemEnvironment()
const pause = (ms: number) => new Promise<void>((resolve) => clock.timer(ms, resolve, { keepAlive: true }))

const holdLog = openRaw(config.holdLog, { timeout: 5000 })
holdLog.exec('PRAGMA journal_mode = WAL')
holdLog.exec('PRAGMA synchronous = OFF')
const enter = holdLog.prepare('INSERT INTO holds (fence, pid, waiter, entered) VALUES (CAST(? AS INTEGER), ?, ?, ?)')
const leave = holdLog.prepare('UPDATE holds SET exited = ? WHERE fence = CAST(? AS INTEGER)')

async function openStore(): Promise<Store> {
  if (!config.store.startsWith('redis:')) return sqliteStore({ path: config.store })
  const { redisStore } = await import('../../src/stores/redis.js')
  const { CLIENTS } = await import('./servers/redis-clients.js')
  const library = CLIENTS[config.slot % CLIENTS.length]
  if (!library) throw new Error('no client library')
  const client = await library.open({
    port: Number(new URL(config.store).port),
    connect: false,
    also: { lazyConnect: true },
  })
  return redisStore(client, { trustRestart: true })
}

const leases = createLeases(await openStore(), { ttlMs: config.ttlMs })
let stopped = false

async function wait(waiter: number): Promise<void> {
  while (!stopped) {
    const lease = await leases.acquire('contended').catch((error) => {
      if (error.code !== 'ERR_LEASE_UNAVAILABLE') throw error
      return null
    })
    // The first request can time out while many processes are starting.
    if (!lease) {
      await pause(20)
      continue
    }
    const fence = String(lease.fence)
    enter.run(fence, process.pid, waiter, host.now())
    if (config.holdsForever && waiter % config.waiters === 0) {
      process.send?.('holding')
      await new Promise(() => {})
    }
    await pause(config.holdMs)
    if (!lease.held && !stopped) process.send?.({ falseLoss: fence })
    leave.run(host.now(), fence)
    await lease.release()
  }
}

process.on('message', (message) => {
  if (message === 'cpu') process.send?.({ cpu: process.cpuUsage() })
  if (message === 'stop') {
    stopped = true
    leases.close().then(
      () => process.exit(0),
      () => process.exit(1),
    )
  }
})
process.on('disconnect', () => process.exit(0))

process.send?.('ready')
for (let i = 0; i < config.waiters; i++) void wait(config.slot * config.waiters + i).catch(() => {})
