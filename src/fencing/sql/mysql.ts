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

/** Whatever the pool's own settings are. */
interface MysqlQuestion {
  sql: string
  rowsAsArray: false
  nestTables: false
  typeCast: true
}
const question = (sql: string): MysqlQuestion => ({ sql, rowsAsArray: false, nestTables: false, typeCast: true })

/** The members used of a connection out of a pool of `mysql2/promise`. */
export interface MysqlConnection extends Listenable {
  query(asked: MysqlQuestion): Promise<unknown>
  execute(asked: MysqlQuestion, params: string[]): Promise<unknown>
  release(): unknown
  destroy(): void
}

/** The members used of a pool of `mysql2/promise`. */
export interface MysqlPool<Connection extends MysqlConnection> {
  getConnection(): Promise<Connection>
}

export interface MysqlGuardOptions extends SqlGuardOptions {
  /** The database in which the table is. Default: the connection's. All writers must meet at the same one. */
  readonly schema?: string
  /**
   * The longest that a write may do nothing at the database, in ms, rounded up to seconds: then the server ends it, so that a holder that was paused in
   * the midst of it does not keep the next one waiting. Default 10,000.
   */
  readonly idleMs?: number
}

/**
 * A guard for what lives in one MySQL or MariaDB database: a table with the highest fence seen of each resource, checked in the transaction
 * of the write. A holder that was paused past its TTL comes back with a lower fence and is refused.
 *
 * The dangerous case: a table without transactions (MyISAM) keeps what a failed `write` has written. A statement that changes the schema (`CREATE`,
 * `ALTER` …) ends the transaction: `write` then rejects, and what came before it stays.
 * @param pool of `mysql2/promise`; the caller keeps and closes it. With another client: {@link checkFence}.
 */
export function mysqlGuard<Connection extends MysqlConnection>(
  pool: MysqlPool<Connection>,
  options: MysqlGuardOptions = {},
): SqlGuard<Connection> {
  // The pool of `mysql2` itself calls back, and has a promise() that gives the right one.
  if (typeof pool?.getConnection !== 'function' || typeof (pool as { promise?: unknown }).promise === 'function')
    throw new TypeError('mysqlGuard takes a pool of mysql2/promise; inside a transaction of your own, call checkFence')
  const { schema, idleMs = 10_000, ...rest } = options
  check.positiveDuration('idleMs', idleMs, 2 ** 31 - 1)
  const connect = async () => sessionOf(await pool.getConnection(), Math.ceil(idleMs / 1000))
  return pooledGuard({ dialect: 'mysql', pool, schema, connect, reasonOf }, 'mysqlGuard', rest)
}

const changed = (idleSeconds: number) =>
  `SET @holdfast_wait = @@SESSION.wait_timeout, @holdfast_autocommit = @@SESSION.autocommit, SESSION wait_timeout = ${idleSeconds}, SESSION autocommit = 0`
/** As it was when the pool lent it. */
const AS_IT_WAS = 'SET SESSION wait_timeout = @holdfast_wait, SESSION autocommit = @holdfast_autocommit'

function sessionOf<Connection extends MysqlConnection>(
  connection: Connection,
  idleSeconds: number,
): Session<Connection> {
  const { broken, forget } = breaksOf(connection)
  let isChanged = false
  return {
    client: connection,
    broken,
    // Not every statement can be prepared; those with params can, and then no setting of the server changes what they mean.
    run: ({ sql, params }) =>
      params.length > 0 ? connection.execute(question(sql), params.map(String)) : connection.query(question(sql)),
    async begin() {
      // Where the server takes the transaction back in the midst of the work (a deadlock), what follows is in another one, and taken back too.
      if (!isChanged) await connection.query(question(changed(idleSeconds)))
      isChanged = true
      await connection.query(question('SAVEPOINT holdfast'))
    },
    async commit() {
      try {
        await connection.query(question('RELEASE SAVEPOINT holdfast'))
      } catch (cause) {
        throw numberOf(cause) === 1305
          ? endedBefore('by a deadlock, or by a statement that changes the schema', 'the rest was taken back', cause)
          : cause
      }
      await connection.query(question('COMMIT'))
    },
    async end(isBroken) {
      const restored = () =>
        connection.query(question(AS_IT_WAS)).then(
          () => true,
          () => false,
        )
      const isSound = !isBroken && (await restored())
      forget()
      if (isSound) void connection.release()
      else connection.destroy()
    },
  }
}

/** https://dev.mysql.com/doc/mysql-errors/8.0/en/server-error-reference.html */
function reasonOf(error: unknown): 'missing' | 'again' | null {
  const number = numberOf(error)
  if (number === 1146) return 'missing'
  return number === 1213 ? 'again' : null
}

const numberOf = (error: unknown): unknown => (error as { errno?: unknown } | null)?.errno
