/** The pool that a cell's application shares with holdfast, and the application's own queries. */
import { setTimeout as sleep } from 'node:timers/promises'
import { createPool } from 'mysql2/promise'
import pg from 'pg'
import type { Store } from '../../../src/index.js'
import type { Stage } from './stage.js'

const QUERY_TIMEOUT_MS = 3_000

export interface Application {
  readonly store: Store
  query(): Promise<unknown>
  end(): Promise<void>
}

const settingsOf = ({ hostname, port, username, pathname }: URL) => ({
  host: hostname,
  port: Number(port),
  user: username,
  database: pathname.slice(1),
})

/** A failure counts as a crash, because real listeners seldom catch it. */
async function prepare({ cell, count }: Stage, connection: { query(text: string): Promise<unknown> }): Promise<void> {
  try {
    for (let i = 0; i < Number(cell.listener); i++) await connection.query('SELECT 2')
  } catch (error) {
    count('crashed')(error)
  }
}

function openPostgres(stage: Stage): Application {
  const { cell, url, load } = stage
  const pool = new pg.Pool({
    ...settingsOf(url),
    password: cell.password === 'async' ? () => sleep(50, url.password) : url.password,
    max: Number(cell.pool),
    connectionTimeoutMillis: cell.timeout,
  }).on('error', () => {})
  if (cell.listener) pool.on('connect', (client) => prepare(stage, client))
  const query = { text: 'SELECT pg_sleep(0.3)', query_timeout: QUERY_TIMEOUT_MS }
  return {
    store: load('holdfast/postgres').postgresTableStore(pool),
    query: () => pool.query({ ...query }),
    end: () => pool.end(),
  }
}

function openMysql(stage: Stage): Application {
  const { cell, url, load } = stage
  const pool = createPool({
    ...settingsOf(url),
    connectionLimit: Number(cell.pool),
    ...(cell.timeout && { connectTimeout: cell.timeout }),
  })
  if (cell.listener) pool.pool.on('connection', (connection) => prepare(stage, connection.promise()))
  const query = async () => {
    const connection = await pool.getConnection()
    try {
      await connection.query({ sql: 'SELECT SLEEP(0.3)', timeout: QUERY_TIMEOUT_MS })
      connection.release()
    } catch (error) {
      connection.destroy()
      throw error
    }
  }
  return { store: load('holdfast/mysql').mysqlTableStore(pool), query, end: () => pool.end() }
}

export const openApplication = (stage: Stage): Application =>
  stage.cell.store === 'pg' ? openPostgres(stage) : openMysql(stage)

/** Serves three users until the shutdown begins. */
export function serveRequests(stage: Stage, { query }: Application): Promise<unknown> {
  const giveUp = async () => {
    await sleep(2 * QUERY_TIMEOUT_MS)
    throw new Error('the query got no result')
  }
  const serve = async (delayMs: number) => {
    for (await sleep(delayMs); !stage.isStopping; await sleep(200))
      await Promise.race([query(), giveUp()]).catch(stage.count('appFailed'))
  }
  return Promise.all([0, 170, 340].map(serve))
}
