/**
 * A child process that acquires a key `rounds` times and prints events timed by the host's monotonic clock. Its
 * argument is a {@link Job} as JSON. It exits when stdin closes.
 */
import { setTimeout as sleep } from 'node:timers/promises'
import { createLeases, type LeaseEvent, type Store, systemEnvironment } from '../../../src/index.js'
import type { PostgresOptions } from '../../../src/stores/postgres.js'

/** The connection settings that both drivers accept. */
export interface DatabaseConfig {
  readonly host: string
  readonly port: number
  readonly user: string
  readonly database: string
}

export interface Job {
  readonly kind: 'postgres' | 'mysql' | 'zookeeper'
  readonly config: DatabaseConfig
  readonly key: string
  readonly ttlMs: number
  /** Defaults to the library's call timeout. */
  readonly callTimeoutMs?: number
  /** 0 holds the lease until it is lost or the process exits. */
  readonly holdMs: number
  readonly rounds: number
  /** The number of warm-up acquisitions, on a private key. */
  readonly warm: number
  /** Reports every attempt that finds the key held. */
  readonly reportsWaiting?: boolean
  readonly options: PostgresOptions & { readonly sessionTimeoutMs?: number }
}

export interface WorkerEvent {
  readonly event: 'started' | 'waiting' | 'held' | 'lost' | 'freed'
  readonly at: number
  readonly fence?: string
  readonly reason?: string
}

const { host } = systemEnvironment()
const report = (event: WorkerEvent['event'], more: Partial<WorkerEvent> = {}): void =>
  void process.stdout.write(`${JSON.stringify({ event, at: host.now(), ...more })}\n`)

const OPEN = {
  async postgres(config: DatabaseConfig, options: PostgresOptions): Promise<Store> {
    const [{ default: pg }, { postgresStore }] = await Promise.all([
      import('pg'),
      import('../../../src/stores/postgres.js'),
    ])
    return postgresStore(() => new pg.Client(config), options)
  },
  async mysql(config: DatabaseConfig, options: PostgresOptions): Promise<Store> {
    const [mysql, { mysqlStore }] = await Promise.all([
      import('mysql2/promise'),
      import('../../../src/stores/mysql.js'),
    ])
    return mysqlStore(() => mysql.createConnection(config), options)
  },
  async zookeeper({ host, port }: DatabaseConfig, options: Job['options']): Promise<Store> {
    const { zookeeperStore } = await import('../../../src/stores/zookeeper.js')
    return zookeeperStore({ servers: `${host}:${port}`, ...options })
  },
}

const { kind, config, key, ttlMs, callTimeoutMs, holdMs, rounds, warm, reportsWaiting, options } = JSON.parse(
  process.argv[2] ?? '',
) as Job
process.stdin.resume().on('end', () => process.exit(0))
const observe = (event: LeaseEvent) => event.type === 'attempt' && event.outcome === 'held' && report('waiting')
const leases = createLeases(await OPEN[kind](config, options), {
  ttlMs,
  ...(callTimeoutMs && { callTimeoutMs }),
  ...(reportsWaiting && { observe }),
})
await leases.inspect(key)
for (let round = 0; round < warm; round++) await (await leases.acquire(`warm ${process.pid}`)).release()
report('started')
for (let round = 0; round < rounds; round++) {
  const lease = await leases.acquire(key)
  report('held', { fence: String(lease.fence) })
  const lost = new Promise<void>((resolve) => {
    lease.signal.addEventListener('abort', () => {
      const { reason } = lease.signal.reason as { reason: string }
      if (lease.signal.reason instanceof Error) report('lost', { reason })
      resolve()
    })
  })
  if (holdMs === 0) await lost
  else await sleep(holdMs)
  report('freed')
  await lease.release()
}
