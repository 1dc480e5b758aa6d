/** An application that shares its connection pool with a table store. */
import type { Store } from '../../../src/store.js'
import type { loader } from './library.js'
import type { WorkerPlan } from './plan.js'

/** A call on this key makes the application saturate its pool. */
export const BUSY_KEY = 'busy'
/** For how many TTLs the queued queries last. */
export const BUSY_TTLS = 1.5
const QUERY_MS = 250

export interface Application {
  readonly store: Store
  saturate(): Promise<unknown>
  end(): Promise<void>
}

export async function openApplication(
  url: string,
  { kind, ttlMs, latencyMs, poolSize = 1 }: WorkerPlan,
  load: ReturnType<typeof loader>,
): Promise<Application> {
  const { parseStoreUrl } = await import('../../../src/connect/store-url.js')
  const { parameters } = parseStoreUrl(url) as { parameters: object }
  const { locks, connectTimeoutMs, maxConnections, ...options } = parameters as Record<string, unknown>
  const [driver, sleep] = kind === 'postgres-table' ? ['postgres', 'pg_sleep'] : ['mysql', 'sleep']
  const pool: { query(sql: string): Promise<unknown>; end(): Promise<void> } =
    driver === 'postgres'
      ? new (await import('pg')).Pool({ connectionString: url, max: poolSize }).on('error', () => {})
      : (await import('mysql2/promise')).createPool({ uri: url.replace(/\?.*/, ''), connectionLimit: poolSize })
  const length = poolSize * Math.ceil((BUSY_TTLS * ttlMs) / (QUERY_MS + latencyMs))
  return {
    store: (await load(`./${driver}`))[`${driver}TableStore`](pool, options),
    saturate: () => Promise.all(Array.from({ length }, () => pool.query(`select ${sleep}(${QUERY_MS / 1_000})`))),
    end: () => pool.end(),
  }
}
