/** The port to `pg`, the client library: connections of our own, one at a time, made by the function that we are given. */
import { StoreUnsafeError } from '../../errors.js'
import { markPermanent } from '../../util/permanent-error.js'
import type { Wire, WireEvents } from '../sql-session/backend.js'

/** A client of `pg` (8 or newer) that is not connected yet. */
export interface PgClientLike {
  // biome-ignore-start lint/suspicious/noExplicitAny: the library's own types differ in every version
  connect(...given: any[]): any
  query(...given: any[]): any
  end(...given: any[]): any
  on(event: any, listener: (...told: any[]) => void): any
  // biome-ignore-end lint/suspicious/noExplicitAny: as above
}

/** Makes one, each time it is called: `() => new pg.Client(url)`. May take its time, to ask for a password. */
export type Connect = () => PgClientLike | Promise<PgClientLike>

interface Stream {
  destroy(): void
  /** Node's own, and the only way to its number. */
  readonly _handle?: { readonly fd?: number } | null
}

/** What we use of it besides. */
interface Client extends PgClientLike {
  readonly host?: string
  readonly port?: number
  readonly database?: string
  /** The server process, as the server has told it when the connection was made. */
  readonly processID?: number | null
  /** Its stream is another one where TLS has taken it over. */
  readonly connection?: { readonly stream?: Stream }
  /** Of a pool's clients. */
  release?(destroy: boolean): void
  ref?(): void
  unref?(): void
}

const nothing = (): void => {}

const EXPECTED = 'postgresStore: expected a function that makes a client: () => new pg.Client(…)'

/** @throws TypeError for anything but a function. */
export function checkedConnect(connect: unknown): Connect {
  if (typeof connect === 'function') {
    // What the library postgres makes is a function too.
    if ('begin' in connect && 'unsafe' in connect)
      throw new TypeError(`${EXPECTED}, but got what the library postgres makes; the store needs the library pg`)
    return connect as Connect
  }
  const isPool = typeof connect === 'object' && connect !== null && 'totalCount' in connect
  throw new TypeError(
    `${EXPECTED}, but got ${isPool ? 'a Pool: its connections are shared, and so would be the locks' : connect === null ? 'null' : `a value of type ${typeof connect}`}`,
  )
}

/** @throws StoreUnsafeError where it was given something else. */
export async function open(connect: Connect, events: WireEvents): Promise<Wire> {
  const client = fresh(await connect())
  client.on('error', (error) => events.ended(error))
  client.on('end', () => events.ended(new Error('the connection was closed')))
  client.on('notification', ({ payload }: { payload?: string }) => events.notified(payload ?? ''))
  const socket = client.connection?.stream
  let last: Promise<unknown> = Promise.resolve()
  return {
    place: placeOf(client),
    // Where TLS takes it over, it goes on below that.
    get descriptor() {
      return socket?._handle?.fd ?? null
    },
    get pid() {
      return client.processID ?? undefined
    },
    connect: async () => client.connect(),
    query({ text, values, name }) {
      const asked = { text, rowMode: 'array', ...(values && { values }), ...(name && { name }) }
      // The library has a queue of its own, and will do without from version 9 on.
      const answer = last.then(() => client.query(asked))
      last = answer.then(nothing, nothing)
      return answer.then(textIn)
    },
    hold: (keepsRunning) => (keepsRunning ? client.ref?.() : client.unref?.()),
    close: () => void Promise.resolve(client.end()).catch(() => {}),
    destroy() {
      client.connection?.stream?.destroy()
      void Promise.resolve(client.end()).catch(() => {})
    },
  }
}

function fresh(given: unknown): Client {
  const client = given as Client | undefined
  const refuse = (what: string) => markPermanent(new StoreUnsafeError(`${EXPECTED}, but it ${what}`))
  if (typeof client !== 'object' || client === null || typeof client.query !== 'function')
    throw refuse('made no client')
  if ('totalCount' in client) throw refuse('made a Pool: its connections are shared, and so would be the locks')
  if (!client.processID) return client
  // A pool wants back what it has lent.
  client.release?.(false)
  throw refuse('gave one that is connected already; make a new one each time')
}

/** Without its password. */
export function placeOf({ host, port, database }: Client): string {
  const at = host?.startsWith('/') ? `${host}, port ${port}` : `${host?.includes(':') ? `[${host}]` : host}:${port}`
  return `postgres at ${at}${database ? `, database ${database}` : ''}`
}

/** Of several statements the last one counts. */
function textIn(result: unknown): string {
  const last = Array.isArray(result) ? result.at(-1) : result
  const [row] = (last as { rows?: unknown[] })?.rows ?? []
  const value = Array.isArray(row) ? row[0] : undefined
  return value === null || value === undefined ? '' : String(value)
}
