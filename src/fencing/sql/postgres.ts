import * as check from '../../util/validate.js'
import {
  breaksOf,
  endedBefore,
  type Listenable,
  pooledGuard,
  type Session,
  type SqlGuard,
  type SqlGuardOptions,
} from './pooled.js'

/** The members used of a client out of a `pg` pool. */
export interface PgPoolClient extends Listenable {
  query(sql: string, params?: unknown[]): Promise<unknown>
  release(destroy?: boolean): void
}

/** The members used of a `Pool` of `pg`. */
export interface PgPool {
  readonly totalCount: number
  connect(): Promise<PgPoolClient>
}

/** Of several ways to call `connect` the one without arguments counts. */
type ClientOf<Pool extends PgPool> = Pool['connect'] extends {
  (): Promise<infer Client>
  (callback: never): unknown
}
  ? Client
  : Awaited<ReturnType<Pool['connect']>>

export interface PostgresGuardOptions extends SqlGuardOptions {
  /** Of the table. Default `public`, whatever the connection's `search_path` is: all writers must meet at the same one. */
  readonly schema?: string
  /**
   * The longest that a write may do nothing at the database, in ms: then the server ends it, so that a holder that was paused in the midst
   * of it does not keep the next one waiting for ever. Default 10,000.
   */
  readonly idleMs?: number
}

/**
 * A guard for what lives in one PostgreSQL database: a table with the highest fence seen of each resource, checked in the transaction of
 * the write. A holder that was paused past its TTL comes back with a lower fence and is refused.
 *
 * @param pool a `Pool` of `pg`; the caller keeps and closes it. With another client: {@link checkFence}.
 */
export function postgresGuard<Pool extends PgPool>(
  pool: Pool,
  options: PostgresGuardOptions = {},
): SqlGuard<ClientOf<Pool>> {
  if (typeof pool?.connect !== 'function' || typeof pool.totalCount !== 'number')
    throw new TypeError('postgresGuard takes a Pool of pg; inside a transaction of your own, call checkFence')
  const { schema = 'public', idleMs = 10_000, ...rest } = options
  check.positiveDuration('idleMs', idleMs, 2 ** 31 - 1)
  const connect = async () => sessionOf((await pool.connect()) as PgPoolClient & ClientOf<Pool>, idleMs)
  return pooledGuard({ dialect: 'postgres', pool, schema, connect, reasonOf }, 'postgresGuard', rest)
}

function sessionOf<Client extends PgPoolClient>(client: Client, idleMs: number): Session<Client> {
  const { broken, forget } = breaksOf(client)
  return {
    client,
    broken,
    run: ({ sql, params }) => client.query(sql, [...params]),
    async begin() {
      // Those who come at once wait for each other; at a stricter level some of them would fail.
      await client.query(
        `BEGIN ISOLATION LEVEL READ COMMITTED; SAVEPOINT holdfast; SET LOCAL idle_in_transaction_session_timeout = ${idleMs}`,
      )
    },
    async commit() {
      try {
        // After an error that `write` has swallowed, PostgreSQL would answer COMMIT with a rollback, and call that a success.
        await client.query('RELEASE SAVEPOINT holdfast; COMMIT')
      } catch (cause) {
        const code = codeOf(cause)
        if (code === '25P02')
          throw new Error(
            'nothing was written: a statement had failed, and PostgreSQL then takes back the whole transaction',
            { cause },
          )
        throw ENDED.includes(code)
          ? endedBefore('by a COMMIT or ROLLBACK of its own', 'the rest was not guarded', cause)
          : cause
      }
    },
    end(isBroken) {
      forget()
      client.release(isBroken)
    },
  }
}

/** There is no savepoint, or no transaction. */
const ENDED = ['3B001', '25P01']
const codeOf = (error: unknown): string => String((error as { code?: unknown } | null)?.code)

/** https://www.postgresql.org/docs/15/errcodes-appendix.html */
function reasonOf(error: unknown): 'missing' | 'again' | null {
  const code = codeOf(error)
  if (code === '42P01') return 'missing'
  // Deadlock, serialization, and a table that two have made at once (which is told as a duplicate of one of three kinds).
  return ['40P01', '40001', '42P07', '42710', '23505'].includes(code) ? 'again' : null
}
