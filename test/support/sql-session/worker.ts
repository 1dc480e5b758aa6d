/**
 * Acquires a key as an application would, `rounds` times, and tells what it believes and when, on the clock of this host. Ends when its stdin does.
 * Its argument is a {@link Job}.
 */
import { setTimeout as sleep } from 'node:timers/promises'
import { createLeases, type Store, systemEnvironment } from '../../../src/index.js'
import type { PostgresOptions } from '../../../src/stores/postgres.js'

/** Where the database is: what both drivers take. */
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
  /** Left out: the default, a sixth of the TTL. */
  readonly callTimeoutMs?: number
  /** 0: until it ends, or is lost. */
  readonly holdMs: number
  readonly rounds: number
  /** How often it takes a key of its own first, so that its code, and the server's, is compiled. */
  readonly warm: number
  readonly options: PostgresOptions & { readonly sessionTimeoutMs?: number }
}

export interface Told {
  readonly event: 'started' | 'held' | 'lost' | 'freed'
  readonly at: number
  readonly fence?: string
  readonly reason?: string
}

const { host } = systemEnvironment()
const tell = (event: Told['event'], more: Partial<Told> = {}): void =>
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

const { kind, config, key, ttlMs, callTimeoutMs, holdMs, rounds, warm, options } = JSON.parse(
  process.argv[2] ?? '',
) as Job
process.stdin.resume().on('end', () => process.exit(0))
const leases = createLeases(await OPEN[kind](config, options), { ttlMs, ...(callTimeoutMs && { callTimeoutMs }) })
await leases.inspect(key)
for (let round = 0; round < warm; round++) await (await leases.acquire(`warm ${process.pid}`)).release()
tell('started')
for (let round = 0; round < rounds; round++) {
  const lease = await leases.acquire(key)
  tell('held', { fence: String(lease.fence) })
  const lost = new Promise<void>((resolve) => {
    lease.signal.addEventListener('abort', () => {
      const { reason } = lease.signal.reason as { reason: string }
      if (lease.signal.reason instanceof Error) tell('lost', { reason })
      resolve()
    })
  })
  if (holdMs === 0) await lost
  else await sleep(holdMs)
  tell('freed')
  await lease.release()
}
