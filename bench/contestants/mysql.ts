/** Lock implementations for MySQL. */
import { createConnection, createPool, type ResultSetHeader } from 'mysql2/promise'
import { createLeases } from '../../src/index.js'
import { mysqlStore } from '../../src/stores/mysql.js'
import type { Contestant, Entry, Setup } from './contestant.js'
import { entry } from './database.js'

const POOL = 70

const configOf = ({ ports: [port = 0] }: Setup) => ({ host: '127.0.0.1', port, user: 'root', database: 'test' })

/** The baseline. Each lease needs its own connection, because locks are reentrant within a session. */
const locks = async (setup: Setup): Promise<Contestant> => {
  const pool = createPool({ ...configOf(setup), connectionLimit: POOL })
  await pool.query('CREATE TABLE IF NOT EXISTS raw_fences (name VARCHAR(64) PRIMARY KEY, fence BIGINT NOT NULL)')
  const acquire = async (key: string) => {
    const connection = await pool.getConnection()
    await connection.query('SELECT GET_LOCK(?, 3600)', [key])
    const fence = 'INSERT INTO raw_fences VALUES (?, 1) ON DUPLICATE KEY UPDATE fence = LAST_INSERT_ID(fence + 1)'
    await connection.query<ResultSetHeader>(fence, [key])
    return {
      async release() {
        await connection.query('SELECT RELEASE_LOCK(?)', [key])
        connection.release()
      },
    }
  }
  return { acquire, hold: acquire }
}

const leases = async (setup: Setup): Promise<Contestant> => {
  const store = mysqlStore(() => createConnection(configOf(setup)), { trustRestart: true })
  const manager = createLeases(store, { ttlMs: setup.ttlMs })
  const acquire = (key: string) => manager.acquire(key)
  return { acquire, hold: acquire }
}

export const MYSQL = {
  'mysql-raw': entry(
    'raw mysql2',
    `GET_LOCK on a pool of ${POOL} connections, with one fencing token row per key.`,
    locks,
  ),
  'mysql-holdfast': entry('holdfast', 'Default settings: fencing token, renewal and deadline.', leases),
} as const satisfies Record<string, Entry>
