/** Adapts the `mysql2` driver. */

import { StoreUnsafeError } from '../../../errors.js'
import { type SocketLike, socketDescriptor } from '../../../runtime/socket-descriptor.js'
import { untraced } from '../../../runtime/untraced.js'
import { markPermanent } from '../../../util/permanent-error.js'
import { type ConnectionEvents, type DriverConnection, type QueryResult, rowsAsText } from '../../sql-session/driver.js'
import { useTableStore } from '../../sql-session/remedies.js'
import { type AddressConfig, formatLocation } from '../location.js'

/** A connection from `mysql2` or `mysql2/promise`, version 3 or later. */
export interface MysqlConnectionLike {
  // biome-ignore-start lint/suspicious/noExplicitAny: the library's own types differ in every version
  query(...given: any[]): any
  destroy(...given: any[]): any
  // biome-ignore-end lint/suspicious/noExplicitAny: as above
}

/**
 * Creates a new connection on every call: `() => mysql.createConnection(url)`. May be async, for example to fetch a
 * password.
 *
 * Open the connection with `multipleStatements: true` to save a round trip on busy keys.
 */
export type MysqlConnect = () => MysqlConnectionLike | Promise<MysqlConnectionLike>

interface Stream extends SocketLike {
  ref(): void
  unref(): void
  destroy(): void
}

/** The members of mysql2's callback-style connection that the store uses. */
interface Connection {
  readonly threadId: number | null
  readonly stream?: Stream
  readonly config?: AddressConfig & { readonly clientFlags?: number }
  connect(done: (error: unknown) => void): void
  query(request: object, done: (error: unknown, result: unknown) => void): void
  end(): void
  destroy(): void
  on(event: 'error' | 'end', listener: (error?: unknown) => void): void
  release?(): void
}

const CLIENT_MULTI_STATEMENTS = 0x1_0000

const EXPECTED = 'mysqlStore: connect must be a function that returns a new connection from mysql.createConnection()'
const poolRemedy = (): string => `To use a pool, ${useTableStore('mysql')}`
const describePool = (): string => `a pool, whose users would share connections and therefore locks. ${poolRemedy()}`

/** @throws TypeError if `connect` is not a function. */
export function validateConnect(connect: unknown): MysqlConnect {
  if (typeof connect === 'function') return connect as MysqlConnect
  const isPool = typeof connect === 'object' && connect !== null && 'getConnection' in connect
  const got = isPool ? describePool() : connect === null ? 'null' : `a value of type ${typeof connect}`
  throw new TypeError(`${EXPECTED}, but got ${got}`)
}

/** @throws StoreUnsafeError if `connect` does not return a new connection. */
export async function open(connect: MysqlConnect, events: ConnectionEvents): Promise<DriverConnection> {
  const connection = requireUnused(await untraced(connect))
  connection.on('error', (error) => events.ended(error))
  connection.on('end', () => events.ended(new Error('the connection was closed')))
  return {
    location: formatLocation(connection),
    allowsMultipleStatements: ((connection.config?.clientFlags ?? 0) & CLIENT_MULTI_STATEMENTS) !== 0,
    get pid() {
      return connection.threadId ?? undefined
    },
    get descriptor() {
      return socketDescriptor(connection.stream)
    },
    connect: () =>
      new Promise<void>((resolve, reject) => connection.connect((error) => (error ? reject(error) : resolve()))),
    query: ({ text, values = [], isMultiple }) =>
      new Promise((resolve, reject) => {
        const request = { sql: text, values, rowsAsArray: true, nestTables: false, typeCast: true }
        connection.query(request, (error, result) =>
          error ? reject(error) : resolve(toQueryResult(isMultiple ? (result as unknown[]).at(-1) : result)),
        )
      }),
    keepProcessAlive: (keepsRunning) => (keepsRunning ? connection.stream?.ref() : connection.stream?.unref()),
    close: () => connection.end(),
    destroy() {
      connection.destroy()
      // mysql2 only half-closes the socket, which stays open if the server is hung.
      connection.stream?.destroy()
    },
  }
}

/** Two stores on one connection would share its locks. */
const used = new WeakSet<object>()

function requireUnused(given: unknown): Connection {
  const refuse = (what: string) => markPermanent(new StoreUnsafeError(`${EXPECTED}, but it ${what}`))
  const candidate = given as (Connection & { readonly connection?: Connection }) | undefined
  if (typeof candidate !== 'object' || candidate === null || typeof candidate.query !== 'function')
    throw refuse('did not return a connection')
  if ('getConnection' in candidate) throw refuse(`returned ${describePool()}`)
  // A promise-style connection wraps a callback-style one, which has release() only if it belongs to a pool.
  const connection = candidate.connection ?? candidate
  if (typeof connection.release === 'function') {
    connection.release()
    throw refuse(`returned a pooled connection, which loses its locks when the pool resets it. ${poolRemedy()}`)
  }
  if (used.has(connection)) throw refuse('returned the same connection twice')
  used.add(connection)
  return connection
}

function toQueryResult(result: unknown): QueryResult {
  if (Array.isArray(result)) return { rows: rowsAsText(result) }
  // mysql2 returns insertId as a string if it exceeds 2^53, so no precision is lost.
  const { insertId, affectedRows } = result as { readonly insertId?: number | string; readonly affectedRows: unknown }
  return { rows: [], insertId: BigInt(insertId ?? 0), affectedRows: Number(affectedRows) }
}
