/** Adapts the `pg` driver. */

import { StoreUnsafeError } from '../../../errors.js'
import { type SocketLike, socketDescriptor } from '../../../runtime/socket-descriptor.js'
import { untraced } from '../../../runtime/untraced.js'
import { markPermanent } from '../../../util/permanent-error.js'
import { type ConnectionEvents, type DriverConnection, type QueryResult, rowsAsText } from '../../sql-session/driver.js'
import { useTableStore } from '../../sql-session/remedies.js'
import { hasOriginalQuery } from '../../sql-table/client.js'
import { unconfirmedCommit } from '../replication.js'
import { LOCK_WAIT_MS } from './fences.js'

/** An unconnected `Client` from `pg` 8 or later. */
export interface PgClientLike {
  // biome-ignore-start lint/suspicious/noExplicitAny: the library's own types differ in every version
  connect(...given: any[]): any
  query(...given: any[]): any
  end(...given: any[]): any
  on(event: any, listener: (...args: any[]) => void): any
  // biome-ignore-end lint/suspicious/noExplicitAny: as above
}

/**
 * Creates a new client on every call: `() => new pg.Client(url)`. May be async, for example to fetch a password.
 *
 * With `pg` 8.23 or later, pass the client `pipeline: true` to save round trips under load. Leave that off behind a
 * pooler, which may not support it.
 */
export type Connect = () => PgClientLike | Promise<PgClientLike>

interface Stream extends SocketLike {
  destroy(): void
}

/** The other members of `pg.Client` that the store uses. */
interface Client extends PgClientLike {
  readonly host?: string
  readonly port?: number
  readonly database?: string
  /** The backend process ID announced during the handshake. */
  readonly processID?: number | null
  /** `stream` is replaced when the connection is upgraded to TLS. */
  readonly connection?: { readonly stream?: Stream }
  /** Absent before pg 8.23. */
  readonly pipeline?: boolean
  readonly connectionParameters?: { readonly query_timeout?: unknown }
  /** Present on clients that belong to a pool. */
  release?(destroy: boolean): void
  ref?(): void
  unref?(): void
}

const EXPECTED = 'postgresStore: connect must be a function that returns a new pg.Client'

/** Names a pool or a postgres.js client and says what to use instead. Returns `null` for any other value. */
function describePool(given: unknown): string | null {
  const remedy = `${useTableStore('postgres')}, which accepts it`
  if (typeof given === 'function' && 'begin' in given && 'unsafe' in given)
    return `a client of the "postgres" package; use the "pg" package, or ${remedy}`
  if (typeof given !== 'object' || given === null || !('totalCount' in given)) return null
  return (
    'a Pool, whose users would share connections and therefore locks. ' +
    `Pass () => new pg.Client(pool.options), or ${remedy}`
  )
}

/** @throws TypeError if `connect` is not a function. */
export function validateConnect(connect: unknown): Connect {
  const pool = describePool(connect)
  if (typeof connect === 'function' && !pool) return connect as Connect
  throw new TypeError(
    `${EXPECTED}, but got ${pool ?? (connect === null ? 'null' : `a value of type ${typeof connect}`)}`,
  )
}

/** @throws StoreUnsafeError if `connect` does not return a new client. */
export async function open(connect: Connect, events: ConnectionEvents): Promise<DriverConnection> {
  const client = requireUnused(await untraced(connect))
  client.on('error', (error) => events.ended(error))
  client.on('end', () => events.ended(new Error('the connection was closed')))
  client.on('notification', ({ payload }: { payload?: string }) => events.notified(payload ?? ''))
  let unconfirmed: Error | null = null
  client.on('notice', (notice) => {
    unconfirmed ??= unconfirmedCommit(notice)
  })
  const socket = client.connection?.stream
  // The native bindings, which have no socket, report replies in groups. A replaced `query` may take no callback.
  const canPipeline = client.pipeline === true && socket !== undefined && hasOriginalQuery(client, 'connect')
  // This timeout ends the session, and would include the time that a statement waits behind others.
  const hasTimeout = Boolean(client.connectionParameters?.query_timeout)
  return {
    ...(canPipeline && !hasTimeout && { pipeline: { lockWaitMs: LOCK_WAIT_MS } }),
    location: formatLocation(client),
    host: client.host,
    port: client.port,
    // The original socket still carries the connection after a TLS upgrade.
    get descriptor() {
      return socketDescriptor(socket)
    },
    get pid() {
      return client.processID ?? undefined
    },
    connect: async () => untraced(() => client.connect()),
    query: ({ text, values, name }) =>
      new Promise((resolve, reject) => {
        const settle = (error: unknown, result?: unknown): void => {
          if (error || unconfirmed) reject(error || unconfirmed)
          else resolve(toQueryResult(result))
          unconfirmed = null
        }
        const config = { text, rowMode: 'array', ...(values && { values }), ...(name && { name }) }
        // Unlike a promise, a callback reports the reply before pg reads the notices of the next statement.
        if (canPipeline) client.query(config, settle)
        else
          Promise.resolve(client.query(config)).then(
            (result) => settle(null, result),
            (error) => settle(error || new Error('the statement failed')),
          )
      }),
    keepProcessAlive: (keepsRunning) => (keepsRunning ? client.ref?.() : client.unref?.()),
    close: () => void Promise.resolve(client.end()).catch(() => {}),
    destroy() {
      client.connection?.stream?.destroy()
      void Promise.resolve(client.end()).catch(() => {})
    },
  }
}

function requireUnused(given: unknown): Client {
  const client = given as Client | undefined
  const refuse = (what: string) => markPermanent(new StoreUnsafeError(`${EXPECTED}, but it ${what}`))
  const pool = describePool(given)
  if (pool) throw refuse(`returned ${pool}`)
  if (typeof client !== 'object' || client === null || typeof client.query !== 'function')
    throw refuse('did not return a client')
  if (!client.processID) return client
  // Return a pooled client, so that the pool is not exhausted.
  client.release?.(false)
  throw refuse(`returned a client that is already connected. To use a pool, ${useTableStore('postgres')}`)
}

function formatLocation({ host, port, database }: Client): string {
  const at = host?.startsWith('/') ? `${host}, port ${port}` : `${host?.includes(':') ? `[${host}]` : host}:${port}`
  return `postgres at ${at}${database ? `, database ${database}` : ''}`
}

/** Converts a `pg` result. For a multi-statement query, only the last result is used. */
function toQueryResult(result: unknown): QueryResult {
  const last = Array.isArray(result) ? result.at(-1) : result
  const rows = (last as { rows?: unknown[] })?.rows ?? []
  return { rows: rowsAsText(rows.filter(Array.isArray)) }
}
