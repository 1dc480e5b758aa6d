/** Adapts the clients that `mysqlTableStore` accepts. */

import type { EventEmitter } from 'node:events'
import { StoreUnsafeError } from '../../../errors.js'
import { untraced } from '../../../runtime/untraced.js'
import { markPermanent } from '../../../util/permanent-error.js'
import { ADVISE_URL } from '../../../util/wrong-argument.js'
import {
  abortSocket,
  type ConnectionPool,
  dedicatedPools,
  type ExtraPool,
  hasOriginalCheckOut,
  hasOriginalQuery,
  type TableClient,
} from '../../sql-table/client.js'
import { serverErrno } from '../errors.js'
import { type AddressConfig, formatLocation } from '../location.js'
import { type CoreConnection, MysqlLogin } from './login.js'

/**
 * A `mysql2` pool or connection in either style, a Prisma client, or an object whose `query(text, values)` resolves to
 * `rows`, `[rows, fields]` or `{ rows }`.
 *
 * The function must not cache results, and must pass on the driver's errors unchanged. Unless the client is an
 * unmodified `mysql2` pool, create a separate instance for the store, or a renewal can wait behind your own queries.
 * Also give such a client a query timeout and a maximum connection lifetime, because the store cannot replace its dead
 * connections.
 *
 * On PlanetScale and Vitess, the store cannot detect that a client other than `mysql2` is inside a transaction.
 */
export type MysqlQueryable =
  { query(text: string, values: string[]): unknown } | { $queryRawUnsafe(text: string): unknown }

export interface TableReply {
  readonly rows: readonly (readonly string[])[]
  /** The protocol's status flags. Only some drivers report them, and only for statements without a result set. */
  readonly serverStatus: number | undefined
  /** Reported together with `serverStatus`. */
  readonly affectedRows?: number
  /** The value of `LAST_INSERT_ID(value)` in the statement, if the driver reports it exactly. */
  readonly insertId?: bigint
}

type Config = AddressConfig & { readonly stream?: unknown }

/** The members that the supported clients may have. */
interface Client {
  query?(text: string, values: string[]): unknown
  $queryRawUnsafe?(text: string): unknown
  promise?(): Client
  readonly pool?: Client
  readonly config?: Config & {
    readonly connectionConfig?: Config
    readonly connectionLimit?: number
    readonly waitForConnections?: boolean
  }
  readonly _closed?: boolean
  readonly _allConnections?: {
    readonly length: number
    get?(index: number): PoolConnection['connection'] | undefined
    toArray?(): { readonly _command?: unknown }[]
  }
  readonly _connectionQueue?: { readonly length: number }
  readonly _freeConnections?: { readonly length: number }
  getConnection?(): Promise<PoolConnection>
}

/** A `mysql2` pool in the callback style, which a promise pool wraps. */
interface CorePool extends Client, EventEmitter {
  promise(): Client
  end(callback: () => void): void
}

interface PoolConnection {
  readonly connection: CoreConnection
  query(text: string, values: string[]): Promise<unknown>
  release(): void
  destroy(): void
}

/** @throws TypeError if `given` cannot run queries. */
export function adaptClient(given: unknown): TableClient<TableReply> {
  const client = (given ?? {}) as Client
  const isPrisma = typeof client.$queryRawUnsafe === 'function'
  if (!isPrisma && typeof client.query !== 'function')
    throw new TypeError(
      'mysqlTableStore: pool must be a mysql2 pool, a Prisma client or an object with a query(text, values) method, ' +
        `but got ${given instanceof Promise ? 'a promise; await it first' : `a value of type ${typeof given}`}` +
        ((given as { $client?: unknown })?.$client ? '; with Drizzle, pass db.$client' : `. ${ADVISE_URL}`),
    )
  const promised = typeof client.promise === 'function' ? client.promise() : client
  const inner = client.pool ?? client
  const config = inner.config?.connectionConfig ?? inner.config
  const whyNoExtra = whyNoCopy(client, promised, inner)
  return {
    location: typeof config?.host === 'string' ? formatLocation({ config }) : 'mysql',
    query: async ([{ text, returnsRows }]) =>
      toReply(
        await untraced(() => (isPrisma ? client.$queryRawUnsafe?.(text) : promised.query?.(text, []))),
        returnsRows,
      ),
    pool: hasOriginalQuery(client, 'getConnection', isExported) ? adaptPool(promised, inner, !whyNoExtra) : undefined,
    whyNoExtra,
    isPoolHeld: () =>
      Boolean(
        inner._connectionQueue?.length &&
          inner._allConnections?.toArray?.().every((each) => '_command' in each && !each._command),
      ),
    isPoolExhausted: () => inner._connectionQueue && inner._connectionQueue.length > 0,
  }
}

const isExported = (prototype: object): boolean => Object.hasOwn(prototype, 'promise')

const hasOriginalCheckOuts = (...pools: Client[]): boolean =>
  pools.every((each) => hasOriginalCheckOut(each, 'getConnection', isExported))

function whyNoCopy(given: Client, promised: Client, inner: Client): string | undefined {
  if (typeof promised.getConnection !== 'function') return 'the client is not a mysql2 pool'
  const settings = inner.config?.connectionConfig
  if (!settings || !inner._freeConnections || !inner._allConnections) return 'the pool hides its settings or its state'
  if (!hasOriginalQuery(given, 'getConnection', isExported)) return "the pool's query method has been replaced"
  if (!hasOriginalCheckOuts(promised, inner)) return "the pool's getConnection method has been replaced"
  return typeof settings.stream === 'object' ? "the pool's stream carries only one connection" : undefined
}

function adaptPool(promised: Client, inner: Client, canCopy = false): ConnectionPool<TableReply> | undefined {
  const { _freeConnections: idle, config } = inner
  const getConnection = promised.getConnection?.bind(promised)
  if (!getConnection || !idle) return undefined
  const size = config?.connectionLimit || Number.POSITIVE_INFINITY
  const isDedicated = dedicatedPools.has(promised)
  // A replacement could open a connection for another caller, or use it before it lends it.
  const isOriginal = isDedicated || hasOriginalCheckOuts(promised, inner)
  return {
    size,
    isDedicated,
    idleCount: () => idle.length,
    isFull: () => !inner._closed && idle.length === 0 && (inner._allConnections?.length ?? 0) >= size,
    hasEnded: () => inner._closed === true,
    hasQueue: () => Boolean(inner._connectionQueue?.length),
    neverWaits: config?.waitForConnections === false,
    ...(canCopy && { createExtra: (timeoutMs) => createExtra(inner as CorePool, timeoutMs) }),
    async checkOut(onLogin) {
      const count = inner._allConnections?.length ?? 0
      const lending = untraced(getConnection)
      const added = isOriginal && onLogin ? inner._allConnections?.get?.(count) : undefined
      if (added?.stream) onLogin?.(new MysqlLogin(added, added.stream))
      const lent = await lending
      const discard = () => {
        abortSocket(lent.connection.stream)
        // destroy() drops pending commands without an error, so a pool.end() in progress would never settle.
        if (!inner._closed) lent.destroy()
      }
      let isBroken = false
      const onError = (error: unknown) => {
        isBroken ||= serverErrno(error) === 0
        throw error
      }
      return {
        id: lent.connection,
        query: ([{ text, returnsRows }]) =>
          untraced(() => lent.query(text, [])).then((result) => toReply(result, returnsRows), onError),
        release: () => (isBroken ? discard() : lent.release()),
        discard,
      }
    },
  }
}

function createExtra(pool: CorePool, connectTimeout: number): ExtraPool<TableReply> {
  // A pool writes to its connection settings, so they are copied.
  const given = pool.config?.connectionConfig
  const connectionConfig = Object.create(Object.getPrototypeOf(given), Object.getOwnPropertyDescriptors(given))
  connectionConfig.connectTimeout = connectTimeout
  const limits = { connectionLimit: 1, maxIdle: 1, waitForConnections: true, resetOnRelease: false }
  const Pool = pool.constructor as new (options: object) => CorePool
  const extra = new Pool({ config: { ...pool.config, ...limits, connectionConfig } })
  let hasLoggedIn = false
  extra.on('connection', ({ stream }: PoolConnection['connection']) => {
    hasLoggedIn = true
    stream?.unref?.()
  })
  for (const event of ['connection', 'acquire', 'release']) extra.on(event, (...args) => pool.emit(event, ...args))
  const end = () => {
    if (!hasLoggedIn) extra._allConnections?.get?.(0)?.stream?.destroy()
    extra.end(() => {})
  }
  return { ...(adaptPool(extra.promise(), extra) as ConnectionPool<TableReply>), end }
}

function toReply(result: unknown, returnsRows = false): TableReply {
  const first: unknown = Array.isArray(result) ? result[0] : result
  if (!returnsRows) {
    const { serverStatus, affectedRows, insertId } = (first ?? {}) as Record<string, unknown>
    if (typeof serverStatus !== 'number') return { rows: [], serverStatus: undefined }
    const isExact = Number.isSafeInteger(insertId) || (typeof insertId === 'string' && /^\d+$/.test(insertId))
    return {
      rows: [],
      serverStatus,
      ...(typeof affectedRows === 'number' && { affectedRows }),
      ...(isExact && { insertId: BigInt(insertId as number | string) }),
    }
  }
  const isPair = Array.isArray(first) && first.every(isRow)
  const rows = isPair ? first : Array.isArray(result) ? result : (result as { readonly rows?: unknown } | null)?.rows
  if (Array.isArray(rows)) return { rows: rows.map(valuesOf), serverStatus: undefined }
  throw markPermanent(
    new StoreUnsafeError(
      'mysqlTableStore: query() did not return rows; it must return a promise of rows, [rows, fields] or { rows }',
    ),
  )
}

const isRow = (value: unknown): value is object =>
  typeof value === 'object' && value !== null && !(value instanceof Uint8Array)

/** Reads columns by position, so that `rowsAsArray`, `nestTables` and renamed columns make no difference. */
const valuesOf = (value: unknown): string[] =>
  isRow(value)
    ? Object.values(value).flatMap(valuesOf)
    : [String(value instanceof Uint8Array ? Buffer.from(value) : (value ?? ''))]
