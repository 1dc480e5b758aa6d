/** A common interface to PostgreSQL and MySQL, for tests that run on both. */
import type { Statement } from '../../../src/fencing/index.js'
import {
  mysqlGuard,
  postgresGuard,
  type SqlDialect,
  type SqlGuard,
  type SqlGuardOptions,
} from '../../../src/fencing/index.js'
import { type MariadbServer, type MysqlFlavor, mysqlServer } from '../servers/mariadb.js'
import { type PostgresServer, postgresServer } from '../servers/postgres.js'

/** The pooled connection that a write callback receives. */
export interface Connection {
  query(sql: string): Promise<unknown>
}

export const POOL_SIZE = 20

export interface DatabaseServer {
  readonly dialect: SqlDialect
  readonly url: string
  /** Runs statements as an administrator on one connection. Returns the first column of the last result. */
  sql(...statements: readonly string[]): Promise<string[]>
  /** Runs a guard's statement and returns the client's result unchanged. */
  run(statement: Pick<Statement, 'sql' | 'params'>): Promise<unknown>
  guard(options?: SqlGuardOptions & { readonly idleMs?: number }): SqlGuard<Connection>
  end(): Promise<void>
}

export async function postgresDatabase(): Promise<DatabaseServer & { readonly server: PostgresServer }> {
  const { default: pg } = await import('pg')
  const server = await postgresServer()
  const pool = new pg.Pool({ connectionString: server.url(), max: POOL_SIZE })
  pool.on('error', () => {})
  return {
    server,
    dialect: 'postgres',
    url: server.url(),
    async sql(...statements) {
      const client = await pool.connect()
      try {
        let rows: readonly Record<string, unknown>[] = []
        for (const statement of statements) rows = (await client.query(statement)).rows
        return rows.map((row) => String(Object.values(row)[0]))
      } finally {
        client.release()
      }
    },
    run: ({ sql, params }) => pool.query(sql, [...params]),
    guard: (options) => postgresGuard(pool, options),
    async end() {
      await pool.end()
      await server.end()
    },
  }
}

export async function mysqlDatabase(
  flavor: MysqlFlavor = 'mariadb',
): Promise<DatabaseServer & { readonly server: MariadbServer }> {
  const server = await mysqlServer(flavor)
  const pool = server.pool({ connectionLimit: POOL_SIZE })
  return {
    server,
    dialect: 'mysql',
    url: `mysql://root@127.0.0.1:${server.port}/test`,
    sql: (...statements) => server.sql(...statements),
    run: ({ sql, params }) => pool.execute(sql, params as string[]),
    guard: (options) => mysqlGuard(pool, options),
    async end() {
      await pool.end()
      await server.end()
    },
  }
}
