/** Adapts the clients that `mysqlTableStore` accepts. */

import { StoreUnsafeError } from '../../errors.js'
import { markPermanent } from '../../util/permanent-error.js'
import { formatLocation } from './driver.js'

/**
 * A `mysql2` pool or connection in either style, a Prisma client, or an object whose `query(text, values)` resolves to
 * `rows`, `[rows, fields]` or `{ rows }`.
 */
export type MysqlQueryable =
  | { query(text: string, values: string[]): unknown }
  | { $queryRawUnsafe(text: string): unknown }

export interface TableReply {
  readonly rows: readonly (readonly string[])[]
  /** The protocol's status flags. Only some drivers report them, and only for statements without a result set. */
  readonly serverStatus: number | undefined
}

export interface TableClient {
  readonly location: string
  query(text: string): Promise<TableReply>
  isPoolExhausted(): boolean | undefined
}

type Config = NonNullable<Parameters<typeof formatLocation>[0]['config']>

/** The members that the supported clients may have. */
interface Client {
  query?(text: string, values: string[]): unknown
  $queryRawUnsafe?(text: string): unknown
  promise?(): Client
  readonly pool?: Client
  readonly config?: Config & { readonly connectionConfig?: Config }
  readonly _connectionQueue?: { readonly length: number }
}

/** @throws TypeError if `given` cannot run queries. */
export function adaptClient(given: unknown): TableClient {
  const client = (given ?? {}) as Client
  const isPrisma = typeof client.$queryRawUnsafe === 'function'
  if (!isPrisma && typeof client.query !== 'function')
    throw new TypeError(
      'mysqlTableStore: pool must be a mysql2 pool, a Prisma client or an object with a query(text, values) method, ' +
        `but got ${given instanceof Promise ? 'a promise; await it first' : `a value of type ${typeof given}`}`,
    )
  const promised = typeof client.promise === 'function' ? client.promise() : client
  const inner = client.pool ?? client
  const config = inner.config?.connectionConfig ?? inner.config
  return {
    location: typeof config?.host === 'string' ? formatLocation({ config }) : 'mysql',
    query: async (text) =>
      toReply(text, await (isPrisma ? client.$queryRawUnsafe?.(text) : promised.query?.(text, []))),
    isPoolExhausted: () => inner._connectionQueue && inner._connectionQueue.length > 0,
  }
}

function toReply(text: string, result: unknown): TableReply {
  const first: unknown = Array.isArray(result) ? result[0] : result
  if (!/^(SELECT|SHOW) /.test(text)) {
    const status = (first as { readonly serverStatus?: unknown } | undefined)?.serverStatus
    return { rows: [], serverStatus: typeof status === 'number' ? status : undefined }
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
