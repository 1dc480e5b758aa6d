/** The port to `mysql2`, the client library: connections of our own, one at a time, made by the function that we are given. */
import { StoreUnsafeError } from '../../errors.js'
import { markPermanent } from '../../util/permanent-error.js'
import type { Wire, WireEvents } from '../sql-session/backend.js'

/** A connection of `mysql2` (3 or newer), or of `mysql2/promise`. */
export interface MysqlConnectionLike {
  // biome-ignore-start lint/suspicious/noExplicitAny: the library's own types differ in every version
  query(...given: any[]): any
  destroy(...given: any[]): any
  // biome-ignore-end lint/suspicious/noExplicitAny: as above
}

/** Makes one, each time it is called: `() => mysql.createConnection(url)`. May take its time, to ask for a password. */
export type MysqlConnect = () => MysqlConnectionLike | Promise<MysqlConnectionLike>

interface Stream {
  ref(): void
  unref(): void
  destroy(): void
  readonly _handle?: { readonly fd?: number } | null
}

/** What we use of the connection that calls back, which is in the other one too. */
interface Connection {
  readonly threadId: number | null
  readonly stream?: Stream
  readonly config?: {
    readonly host?: string
    readonly port?: number
    readonly socketPath?: string
    readonly database?: string
  }
  connect(done: (error: unknown) => void): void
  query(asked: object, done: (error: unknown, result: unknown) => void): void
  end(): void
  destroy(): void
  on(event: 'error' | 'end', listener: (error?: unknown) => void): void
  release?(): void
}

const EXPECTED = 'mysqlStore: expected a function that makes a connection: () => mysql.createConnection(…)'

/** @throws TypeError for anything but a function. */
export function checkedConnect(connect: unknown): MysqlConnect {
  if (typeof connect === 'function') return connect as MysqlConnect
  const isPool = typeof connect === 'object' && connect !== null && 'getConnection' in connect
  const got = isPool
    ? 'a pool: its connections are shared, and so would be the locks'
    : connect === null
      ? 'null'
      : `a value of type ${typeof connect}`
  throw new TypeError(`${EXPECTED}, but got ${got}`)
}

/** @throws StoreUnsafeError where it was given something else. */
export async function open(connect: MysqlConnect, events: WireEvents): Promise<Wire> {
  const connection = fresh(await connect())
  connection.on('error', (error) => events.ended(error))
  connection.on('end', () => events.ended(new Error('the connection was closed')))
  return {
    place: placeOf(connection),
    get pid() {
      return connection.threadId ?? undefined
    },
    get descriptor() {
      return connection.stream?._handle?.fd ?? null
    },
    connect: () =>
      new Promise<void>((resolve, reject) => connection.connect((error) => (error ? reject(error) : resolve()))),
    query: ({ text, values = [] }) =>
      new Promise((resolve, reject) => {
        const asked = { sql: text, values, rowsAsArray: true, nestTables: false, typeCast: true }
        connection.query(asked, (error, result) => (error ? reject(error) : resolve(textIn(result))))
      }),
    hold: (keepsRunning) => (keepsRunning ? connection.stream?.ref() : connection.stream?.unref()),
    close: () => connection.end(),
    destroy() {
      connection.destroy()
      // The library only ends it, and then waits for a server that may be hung.
      connection.stream?.destroy()
    },
  }
}

/** Two stores on one connection would share its locks. */
const used = new WeakSet<object>()

function fresh(given: unknown): Connection {
  const refuse = (what: string) => markPermanent(new StoreUnsafeError(`${EXPECTED}, but it ${what}`))
  const made = given as (Connection & { readonly connection?: Connection }) | undefined
  if (typeof made !== 'object' || made === null || typeof made.query !== 'function') throw refuse('made no connection')
  if ('getConnection' in made) throw refuse('made a pool: its connections are shared, and so would be the locks')
  // In the one with promises is the one that calls back, and only a pool's has a release().
  const connection = made.connection ?? made
  if (typeof connection.release === 'function') {
    connection.release()
    throw refuse('gave one of a pool, which resets it and so frees its locks; make a new one each time')
  }
  if (used.has(connection)) throw refuse('gave the same one again; make a new one each time')
  used.add(connection)
  return connection
}

/** Without its password. */
function placeOf({ config = {} }: Connection): string {
  const { host = 'localhost', port = 3_306, socketPath, database } = config
  const at = socketPath ?? `${host.includes(':') ? `[${host}]` : host}:${port}`
  return `mysql at ${at}${database ? `, database ${database}` : ''}`
}

/** Rows as lines, with tabs between their columns; of a statement without rows the number that `LAST_INSERT_ID(…)` was given, and how many rows it met. */
function textIn(result: unknown): string {
  if (Array.isArray(result))
    return result.map((row: readonly unknown[]) => row.map((value) => value ?? '').join('\t')).join('\n')
  const { insertId, affectedRows } = result as { readonly insertId: unknown; readonly affectedRows: unknown }
  return `${insertId} ${affectedRows}`
}
