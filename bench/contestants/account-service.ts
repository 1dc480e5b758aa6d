/** The service of the `advisory` benchmark. Under a lock, it reads an account, calls another service, and writes. */
import { setTimeout as sleep } from 'node:timers/promises'
import pg from 'pg'
import { connect } from '../../src/connect/index.js'
import { postgresGuard } from '../../src/fencing/index.js'
import { createLeases, type Leases } from '../../src/index.js'
import { postgresTableStore } from '../../src/stores/postgres.js'

export const POOL_SIZE = 10
/** holdfast's default TTL, and the advisory locks' idle timeout. */
export const TTL_MS = 10_000
export const LOCK_TIMEOUT_MS = 1_000
export const POLL_MS = 50
const LOCK_NOT_AVAILABLE = '55P03'

interface Held {
  /** Aborts when the holder learns that it has lost the lock. */
  readonly signal: AbortSignal
  read(text: string): Promise<pg.QueryResult>
  write(text: string): Promise<unknown>
}

interface Locks {
  run(id: number, work: (held: Held) => Promise<void>): Promise<void>
  close?(): Promise<void>
}

type OpenLocks = (pool: pg.Pool, openPool: () => pg.Pool) => Locks

const LEASE_OPTIONS = { ttlMs: TTL_MS, onWarning() {} }

function holdfast(pool: pg.Pool, leases: Leases): Locks {
  const guard = postgresGuard(pool)
  return {
    run: (id, work) =>
      leases.run(`account:${id}`, { waitMs: 60_000 }, (lease) =>
        work({
          signal: lease.signal,
          read: (text) => guard.advance(lease).then(() => pool.query(text)),
          write: (text) => guard.write(lease, (client) => client.query(text)),
        }),
      ),
    close: () => leases.close(),
  }
}

/** Each step is one message, and so one round trip. `ID` stands for the key. */
interface Steps {
  readonly lock: string
  readonly unlock: string
  /** Follows an attempt that did not get the lock. */
  readonly giveUp?: string
}

/** The work uses the lock's connection, and is told when that fails. A refused request tries again. */
function advisory(pool: pg.Pool, { lock, unlock, giveUp }: Steps): Locks {
  const attempt = async (id: number, work: (held: Held) => Promise<void>): Promise<boolean> => {
    const client = await pool.connect()
    const lost = new AbortController()
    const onError = (error: unknown) => lost.abort(error)
    const query = (text: string) => client.query(text.replace('ID', `${id}`))
    client.on('error', onError)
    try {
      const isHeld = await query(lock).then(
        (results) => [results].flat().at(-1)?.rows[0].held !== false,
        (error) => (error.code === LOCK_NOT_AVAILABLE ? false : Promise.reject(error)),
      )
      if (isHeld) await work({ signal: lost.signal, read: query, write: query })
      const last = isHeld ? unlock : giveUp
      if (last) await query(last)
      return isHeld
    } catch (error) {
      onError(error)
      throw error
    } finally {
      client.off('error', onError).release(lost.signal.aborted)
    }
  }
  return {
    async run(id, work) {
      while (!(await attempt(id, work))) await sleep(POLL_MS * (0.5 + Math.random()))
    },
  }
}

const inTransaction = (lock: string): Steps => ({ lock: `begin; ${lock}`, unlock: 'commit', giveUp: 'rollback' })
const TIMEOUTS = `set local lock_timeout = ${LOCK_TIMEOUT_MS};
  set local idle_in_transaction_session_timeout = ${TTL_MS}`
const XACT = 'select pg_advisory_xact_lock(ID)'
const SESSION: Steps = { lock: 'select pg_advisory_lock(ID)', unlock: 'select pg_advisory_unlock(ID)' }

const LOCKS = {
  'holdfast with the guard': (pool) => holdfast(pool, createLeases(postgresTableStore(pool), LEASE_OPTIONS)),
  'Transaction lock': (pool) => advisory(pool, inTransaction(XACT)),
  'Transaction lock, timeouts': (pool) => advisory(pool, inTransaction(`${TIMEOUTS}; ${XACT}`)),
  'Transaction lock, timeouts, polling': (pool) =>
    advisory(pool, inTransaction(`${TIMEOUTS}; select pg_try_advisory_xact_lock(ID) as held`)),
  'Transaction lock, timeouts, second pool': (_, openPool) =>
    advisory(openPool(), inTransaction(`${TIMEOUTS}; ${XACT}`)),
  'Session lock': (pool) => advisory(pool, SESSION),
  'Session lock, timeouts': (pool) =>
    advisory(pool, {
      lock: `set local lock_timeout = ${LOCK_TIMEOUT_MS}; set idle_session_timeout = ${TTL_MS}; ${SESSION.lock}`,
      unlock: `reset idle_session_timeout; ${SESSION.unlock}`,
    }),
} satisfies Record<string, OpenLocks>

export type LockName = keyof typeof LOCKS
export const LOCK_NAMES = Object.keys(LOCKS) as LockName[]

export const CREATE_ACCOUNTS = 'create table accounts (id int primary key, balance int not null)'
let lastAccount = 0
export const newAccount = (): number => ++lastAccount

export class AccountService {
  readonly locks: Locks
  readonly #pool: pg.Pool
  readonly #pools: pg.Pool[] = []

  /** holdfast opens its own connections, as in the README, and so prepares its statements. */
  static async withUrl(port: number): Promise<AccountService> {
    const leases = await connect(`postgres://postgres@127.0.0.1:${port}/postgres?locks=table`, LEASE_OPTIONS)
    return new AccountService((pool) => holdfast(pool, leases), port)
  }

  constructor(lock: LockName | OpenLocks, port: number) {
    const openPool = () => {
      const pool = new pg.Pool({ host: '127.0.0.1', port, user: 'postgres', database: 'postgres', max: POOL_SIZE })
      this.#pools.push(pool)
      return pool.on('error', () => {}).on('connect', (client) => client.on('error', () => {}))
    }
    this.#pool = openPool()
    this.locks = (typeof lock === 'string' ? LOCKS[lock] : lock)(this.#pool, openPool)
  }

  /** Opens every connection, so that no measurement includes a login. */
  async warmUp(): Promise<void> {
    const queries = (pool: pg.Pool) =>
      Array.from({ length: POOL_SIZE }, () => pool.query('select from accounts limit 1'))
    await Promise.all(this.#pools.flatMap(queries))
    await this.deposit(newAccount())
  }

  deposit(id: number, call?: (signal: AbortSignal) => unknown): Promise<void> {
    return this.locks.run(id, async ({ signal, read, write }) => {
      const balance = ((await read(`select balance from accounts where id = ${id}`)).rows[0]?.balance ?? 0) + 1
      await call?.(signal)
      signal.throwIfAborted()
      await write(`insert into accounts values (${id}, ${balance}) on conflict (id) do update set balance = ${balance}`)
    })
  }

  /** A request that needs no lock. */
  async balance(id: number): Promise<number> {
    return (await this.#pool.query('select balance from accounts where id = $1', [id])).rows[0]?.balance ?? 0
  }

  async close(): Promise<void> {
    // A fault may have made a release impossible.
    await this.locks.close?.().catch(() => {})
    await Promise.all(this.#pools.map((pool) => pool.end()))
  }
}
