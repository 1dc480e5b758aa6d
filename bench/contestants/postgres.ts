/** Lock implementations for PostgreSQL. */
import { randomUUID } from 'node:crypto'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { pathToFileURL } from 'node:url'
import pg from 'pg'
import { connect } from '../../src/connect/index.js'
import { createLeases } from '../../src/index.js'
import { postgresStore, postgresTableStore } from '../../src/stores/postgres.js'
import type { Contestant, Entry, Setup } from './contestant.js'
import { entry } from './database.js'
import { contestantFor } from './holdfast.js'

/** The pool size. The server allows 100 connections in total. */
const POOL = 70

const configOf = ({ ports: [port] }: Setup): pg.ClientConfig => ({
  host: '127.0.0.1',
  port,
  user: 'postgres',
  database: 'postgres',
})
/** The baseline. Each lease needs its own connection, because locks are reentrant within a session. */
const locks = async (setup: Setup): Promise<Contestant> => {
  const pool = new pg.Pool({ ...configOf(setup), max: POOL })
  await pool.query('create table if not exists raw_fences (key text primary key, fence bigint not null)')
  const acquire = async (key: string) => {
    const client = await pool.connect()
    await client.query({ name: 'lock', text: 'select pg_advisory_lock(hashtextextended($1, 0))', values: [key] })
    const text =
      'insert into raw_fences as f values ($1, 1) on conflict (key) do update set fence = f.fence + 1 returning fence'
    await client.query({ name: 'fence', text, values: [key] })
    return {
      async release() {
        await client.query({
          name: 'unlock',
          text: 'select pg_advisory_unlock(hashtextextended($1, 0))',
          values: [key],
        })
        client.release()
      },
    }
  }
  return { acquire, hold: acquire }
}

/** A lock table, as in many tutorials: a row per lock with a heartbeat time, a sweeper, and polling every 5 ms. */
const rows = async (setup: Setup): Promise<Contestant> => {
  const pool = new pg.Pool({ ...configOf(setup), max: POOL })
  await pool.query(
    'create table if not exists naive_locks (key text primary key, owner text not null, beat timestamptz not null)',
  )
  const ttl = `interval '${setup.ttlMs} ms'`
  setInterval(
    () => void pool.query(`delete from naive_locks where beat < now() - ${ttl}`).catch(() => {}),
    1_000,
  ).unref()
  const text = `insert into naive_locks as l values ($1, $2, now())
    on conflict (key) do update set owner = excluded.owner, beat = now() where l.beat < now() - ${ttl} returning owner`
  const acquire = async (key: string) => {
    const owner = randomUUID()
    while ((await pool.query({ name: 'take', text, values: [key, owner] })).rowCount === 0) await sleep(5)
    const values = [key, owner]
    return {
      release: () =>
        pool.query({ name: 'free', text: 'delete from naive_locks where key = $1 and owner = $2', values }),
    }
  }
  return { acquire, hold: acquire }
}

const leases = async (setup: Setup): Promise<Contestant> => {
  const store = postgresStore(() => new pg.Client(configOf(setup)), { trustRestart: true })
  const manager = createLeases(store, { ttlMs: setup.ttlMs })
  const acquire = (key: string) => manager.acquire(key)
  return { acquire, hold: acquire }
}

const THIS_VERSION = { connect, createLeases, postgresTableStore }

async function otherVersion({ against = '' }: Setup): Promise<typeof THIS_VERSION> {
  const load = (file: string) => import(pathToFileURL(join(against, 'dist/src', file)).href)
  return Object.assign({}, ...(await Promise.all(['index.js', 'connect/index.js', 'stores/postgres.js'].map(load))))
}

const tableLeases = async (setup: Setup, library = THIS_VERSION): Promise<Contestant> => {
  const store = library.postgresTableStore(new pg.Pool({ ...configOf(setup), max: POOL }))
  const manager = library.createLeases(store, { ttlMs: setup.ttlMs })
  const acquire = (key: string) => manager.acquire(key)
  return { acquire, hold: acquire }
}

const connectedTable = async ({ ports: [port], ttlMs }: Setup, library = THIS_VERSION): Promise<Contestant> =>
  contestantFor(await library.connect(`postgres://postgres@127.0.0.1:${port}/postgres?locks=table`, { ttlMs }))

export const POSTGRES = {
  'postgres-raw': entry(
    'raw pg',
    `Blocking pg_advisory_lock on a pool of ${POOL} connections, with one fencing token row per key.`,
    locks,
  ),
  'postgres-holdfast': entry(
    'holdfast advisory',
    'Default settings: fencing token, renewal and deadline, on one connection.',
    leases,
  ),
  'postgres-table': entry(
    'holdfast table',
    'Default settings: fencing token, renewal and deadline, on a pool.',
    tableLeases,
  ),
  'postgres-connect': entry(
    'holdfast locks=table',
    'Opened with connect(), as in the README. Default settings: fencing token, renewal and deadline.',
    connectedTable,
  ),
  'postgres-table-other': entry('other table', 'The version that --against names, on a pool.', async (setup) =>
    tableLeases(setup, await otherVersion(setup)),
  ),
  'postgres-connect-other': entry(
    'other locks=table',
    'The version that --against names, with connect().',
    async (setup) => connectedTable(setup, await otherVersion(setup)),
  ),
  'postgres-naive': entry(
    'naive table',
    'INSERT … ON CONFLICT with a heartbeat column and a sweeper; polls every 5 ms. No fencing token.',
    rows,
  ),
} as const satisfies Record<string, Entry>
