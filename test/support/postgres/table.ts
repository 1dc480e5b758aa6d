/** Pools and the conformance harness for the PostgreSQL table store. */
import { randomUUID } from 'node:crypto'
import { setTimeout as sleep } from 'node:timers/promises'
import pg from 'pg'
import { rowId } from '../../../src/stores/postgres/table/encoding.js'
import { postgresTableStore } from '../../../src/stores/postgres.js'
import type { Harness } from '../../../src/verification/conformance/index.js'
import type { PostgresServer } from '../servers/postgres.js'

/** Opens a pool that needs no cleanup and survives the death of its server. */
export function openPool(server: PostgresServer, config: pg.PoolConfig = {}): pg.Pool {
  return new pg.Pool({ ...server.database.config, max: 6, allowExitOnIdle: true, ...config }).on('error', () => {})
}

/** A store without the lock timeout, so that a test can hold its statements at a lock for any time. */
export const patientStore = (pool: pg.Pool, options = {}) =>
  postgresTableStore(
    { query: (text, values) => pool.query(text.replace(/'lock_timeout', '\w+'/g, "'lock_timeout', '0'"), values) },
    options,
  )

export function tableHarness(name: string, pool: pg.Pool, schema = 'holdfast', prepare = false): Omit<Harness, 'test'> {
  return {
    name,
    open: async () => postgresTableStore(pool, { schema, prepare }),
    wait: (ms) => sleep(ms),
    async truth(key) {
      const text = `select fence from ${pg.escapeIdentifier(schema)}.leases
        where id = decode($1, 'hex') and expires_at > clock_timestamp()`
      const [row] = (await pool.query(text, [rowId(key)])).rows
      return row ? { fence: BigInt(row.fence) } : null
    },
    async lostReply() {
      let isLosing = false
      const query = async (text: string, values: string[]) => {
        const { rows } = await pool.query(text, values)
        if (isLosing) throw new Error('Connection terminated unexpectedly')
        return rows
      }
      const store = postgresTableStore({ query }, { schema })
      // Complete what precedes the first grant, so that the lost reply is that of the request itself.
      const call = { signal: new AbortController().signal }
      const claim = { key: { namespace: 'warm', name: randomUUID() }, owner: 'warm-up', fenceFloor: 0n }
      await store.acquire({ ...claim, ttlMs: 1_000, lockDelayMs: 0, minHoldMs: 0 }, call)
      await store.release(claim, call)
      const setLosing = (value: boolean) => () => {
        isLosing = value
      }
      return { store, lose: setLosing(true), heal: setLosing(false) }
    },
  }
}
