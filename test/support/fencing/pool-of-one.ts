/** A guard on a pool with one connection, so that a test can tell whether the guard has kept that connection. */
import assert from 'node:assert/strict'
import { createPool } from 'mysql2/promise'
import pg from 'pg'
import { mysqlGuard, postgresGuard } from '../../../src/fencing/index.js'

export const FAULT = new Error('the work failed')
export const fail = () => Promise.reject(FAULT)
export const ignore = () => {}

let tables = 0

/** `lend` replaces each client that the pool lends to the guard. */
export async function poolOfOne(t, database, { url = database.url, idleMs = 60_000, lend = (client) => client } = {}) {
  const isPostgres = database.dialect === 'postgres'
  const pool = isPostgres
    ? new pg.Pool({ connectionString: url, max: 1, idleTimeoutMillis: 0 }).on('error', ignore)
    : createPool({ uri: url, connectionLimit: 1 })
  t.after(() => pool.end())
  const guard = isPostgres
    ? postgresGuard({ totalCount: 1, connect: () => pool.connect().then(lend) }, { idleMs })
    : mysqlGuard({ getConnection: () => pool.getConnection().then(lend) }, { idleMs })
  const table = `entries_${++tables}`
  await database.sql(`CREATE TABLE ${table} (id INTEGER)`)
  const write = (work) => guard.write({ key: table, fence: 1n }, work)
  return {
    pool,
    guard,
    table,
    write,
    insert: `INSERT INTO ${table} VALUES (1)`,
    /** Runs `work` in a write that then fails, and returns its result in an array. */
    async failAfter(work = ignore) {
      const results = []
      const writing = write(async (client) => {
        results.push(await work(client))
        throw FAULT
      })
      await assert.rejects(writing, (error) => error === FAULT)
      return results
    },
    takeOver: () => database.guard().advance({ key: table, fence: 2n }),
    count: async () => Number(await database.sql(`SELECT count(*) FROM ${table}`)),
    async connectionId() {
      const result = await pool.query(`SELECT ${isPostgres ? 'pg_backend_pid' : 'connection_id'}() AS id`)
      return (result.rows ?? result[0])[0].id
    },
  }
}
