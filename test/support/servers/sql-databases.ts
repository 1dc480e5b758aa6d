/** New databases on PostgreSQL and MySQL, for the tests in which it matters which tables exist. */
import type { TestContext } from 'node:test'
import { createPool } from 'mysql2/promise'
import pg from 'pg'
import { connect } from '../../../src/connect/index.js'
import { mysqlGuard, postgresGuard } from '../../../src/fencing/index.js'
import { mysqlTableStore } from '../../../src/stores/mysql.js'
import { postgresTableStore } from '../../../src/stores/postgres.js'
import type { MariadbServer } from './mariadb.js'
import type { PostgresServer } from './postgres.js'

let count = 0

const DIALECTS = {
  postgres: {
    admin: 'postgres',
    tokenTable: 'holdfast.fences',
    tables: "select tablename from pg_tables where schemaname = 'holdfast' order by 1",
    tableStore: postgresTableStore,
    guard: postgresGuard,
  },
  mysql: {
    admin: 'root',
    tokenTable: 'holdfast_lease_fences',
    tables: 'show tables',
    tableStore: mysqlTableStore,
    guard: mysqlGuard,
  },
}

export const dialectOf = (server: PostgresServer | MariadbServer) => server.database.kind

/** The server must be an established one, or session locks wait for its grace period. */
export async function newDatabase(t: TestContext, server: PostgresServer | MariadbServer) {
  const dialect = dialectOf(server)
  const { admin, tables, ...parts } = DIALECTS[dialect]
  const name = `kinds_${++count}`
  const sql = (...statements: string[]): Promise<string[]> =>
    dialect === 'postgres'
      ? server.sql(statements.join(';\n'), { database: name })
      : server.sql(`use ${name}`, ...statements)
  await server.sql(`create database ${name}`)
  const url = (query = '', { user = admin, port = server.port } = {}) =>
    `${dialect}://${user}@127.0.0.1:${port}/${name}${query && `?${query}`}`
  const clients: { close(): Promise<void> }[] = []
  const pools: { end(): Promise<void> }[] = []
  t.after(async () => {
    await Promise.all(clients.map((each) => each.close()))
    await Promise.all(pools.map((each) => each.end()))
  })
  const own = <T extends { close(): Promise<void> }>(client: T): T => {
    clients.push(client)
    return client
  }
  // MySQL's session locks are shared by all databases.
  const options = { namespace: name, ttlMs: 30_000, onWarning() {} }
  return {
    ...parts,
    dialect,
    name,
    sql,
    url,
    options,
    /** Closes the client after the test. */
    own,
    tables: () => sql(tables),
    open: async (query = '', { user = admin, port = server.port, ...more } = {}) =>
      own(await connect(url(query, { user, port }), { ...options, ...more })),
    pool(user = admin) {
      const connectionString = url('', { user })
      pools.push(dialect === 'postgres' ? new pg.Pool({ connectionString }) : createPool(connectionString))
      return pools.at(-1)
    },
    /** Creates a role that has no privilege, and returns its name. */
    async newRole(suffix = 'app') {
      await sql(`create user ${name}_${suffix}`)
      return `${name}_${suffix}`
    },
  }
}
