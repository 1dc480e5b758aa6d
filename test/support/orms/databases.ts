/** Starts the servers for the contract of the guards' clients. Each ends with the test file. */
import { after } from 'node:test'
import { createPool } from 'mysql2/promise'
import pg from 'pg'
import { type MysqlFlavor, mysqlServer } from '../servers/mariadb.js'
import { type PostgresLaunchOptions, type PostgresServer, postgresServer } from '../servers/postgres.js'
import { createAccounts, type Database } from './contract.js'

const firstColumn = (rows: unknown): string[] =>
  Array.isArray(rows) ? rows.map((row) => String(Object.values(row)[0])) : []

export async function postgresWithAccounts(
  title: string,
  options: PostgresLaunchOptions = {},
): Promise<Database & { readonly server: PostgresServer }> {
  const server = await postgresServer([], options)
  const pool = new pg.Pool(server.config).on('error', () => {})
  after(() => pool.end().finally(() => server.end()))
  const sql = async (statement: string) => firstColumn((await pool.query(statement)).rows)
  await createAccounts({ sql })
  return { title, dialect: 'postgres', url: server.url(), sql, server }
}

export async function mysqlWithAccounts(flavor: MysqlFlavor): Promise<Database> {
  const server = await mysqlServer(flavor)
  const { url } = server.database
  const pool = createPool(url)
  after(() => pool.end().finally(() => server.end()))
  const sql = async (statement: string) => firstColumn((await pool.query(statement))[0])
  await createAccounts({ sql })
  return { title: flavor, dialect: 'mysql', url, sql }
}
