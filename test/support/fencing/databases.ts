/** Both database servers behind one face, for what must hold on each. */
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

/** A connection out of the pool, as a write gets it. */
export interface Connection {
  query(sql: string): Promise<unknown>
}

/** Of each server's pool. */
export const POOL_SIZE = 20

export interface DatabaseServer {
  readonly dialect: SqlDialect
  readonly url: string
  /** Statements of an administrator, one after the other on one connection. The first column of the last one's rows. */
  sql(...statements: readonly string[]): Promise<string[]>
  /** A statement as guards make them, with the client's own answer. */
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
