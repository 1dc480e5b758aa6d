/** Creates `pg` clients and pools from a URL. */
import type { EventEmitter } from 'node:events'
import type { Socket } from 'node:net'
import type { PgClientLike } from '../stores/postgres.js'
import { dedicatedPools } from '../stores/sql-table/client.js'
import { errorMessage } from '../util/error-message.js'
import type { Warn } from '../util/warnings.js'
import { InputError } from './input-error.js'
import { PoolSockets, poolLimits } from './pool.js'
import { pgFor } from './postgres-defaults.js'
import { TLS_FILES } from './postgres-tls.js'
import { driverParameters, type PostgresDescription } from './postgres-url.js'
import { renewableTls } from './renewable-tls.js'
import { readParameterFile, setTlsHost } from './tls-files.js'
import { invalidUrl } from './url-parts.js'

type Connection = EventEmitter & { readonly stream: Socket }
type Client = PgClientLike & { readonly host: string; readonly ssl: boolean | object; readonly connection: Connection }

interface Pool extends EventEmitter {
  query(text: string, values?: unknown[]): Promise<{ rows: Record<string, unknown>[] }>
  end(): Promise<void>
}

interface Pg {
  readonly Client: new (config: object) => Client
  readonly Pool: new (config: object) => Pool
}

const loadPg = (description: PostgresDescription) => pgFor(description) as Pg

const TLS_PARAMETERS = [...TLS_FILES, 'ssl', 'sslmode', 'sslnegotiation']

/** pg reads the TLS files for each client, but throws where nobody can catch it while they are being replaced. */
function clientConfig(description: PostgresDescription, warn: Warn): () => object {
  const { url } = description
  const { Client } = loadPg(description)
  const query = driverParameters(description)
  const file = (name: string) => [name, query.getAll(name).at(-1)] as const
  // pg reads these files without a limit, and its error for a directory lacks the path.
  for (const [name, path] of TLS_FILES.map(file)) if (path) readParameterFile(name, path)
  let ssl: Client['ssl']
  try {
    ssl = new Client({ connectionString: url }).ssl
  } catch (error) {
    if (error instanceof InputError) throw error
    // The cause is omitted, because it can contain the URL.
    throw invalidUrl(url, errorMessage(error))
  }
  if (typeof ssl !== 'object' || !TLS_FILES.some((name) => query.get(name))) return () => ({ connectionString: url })
  const files = renewableTls({ ca: file('sslrootcert'), cert: file('sslcert'), key: file('sslkey') }, warn)
  // Any TLS parameter in the URL would override the `ssl` option.
  const isOther = (pair: string) => !TLS_PARAMETERS.some((name) => new URLSearchParams(pair).has(name))
  const connectionString = url.replace(/(?<=\?).*/s, (pairs) => pairs.split('&').filter(isOther).join('&'))
  const sslnegotiation = query.get('sslnegotiation') ?? undefined
  return () => ({ connectionString, sslnegotiation, ssl: { ...ssl, ...files } })
}

/** Returns a client class that is bound to the URL. */
export function createClientClass(description: PostgresDescription, warn: Warn): new (config?: object) => Client {
  const binding = driverParameters(description).get('channel_binding') ?? 'disable'
  const urlConfig = clientConfig(description, warn)
  class UrlClient extends loadPg(description).Client {
    constructor(config?: object) {
      super({ ...config, ...urlConfig(), enableChannelBinding: binding !== 'disable' })
      setTlsHost(this.connection.stream, this.host)
      // If a password function fails, pg leaves the socket open until the server's login timeout.
      this.connection.on('error', () => this.connection.stream.destroy())
      if (binding === 'require') requireChannelBinding(this.connection)
    }
  }
  return UrlClient
}

/** pg uses channel binding only if the server offers it. This ends any other login before a password is sent. */
function requireChannelBinding(connection: Connection): void {
  let isBound = false
  const refuse = () => {
    connection.removeAllListeners('readyForQuery')
    connection.stream.destroy(
      new Error('the server does not offer channel binding; use SCRAM over TLS, or set channel_binding=prefer'),
    )
  }
  connection.on('authenticationCleartextPassword', refuse).on('authenticationMD5Password', refuse)
  connection.on('authenticationSASL', ({ mechanisms }: { mechanisms: string[] }) => {
    if (!mechanisms.includes('SCRAM-SHA-256-PLUS')) refuse()
  })
  // pg verifies the server's signature in this message.
  connection.on('authenticationSASLFinal', () => {
    isBound = true
  })
  connection.on('authenticationOk', () => isBound || refuse()).once('readyForQuery', () => isBound || refuse())
}

export function createPool(description: PostgresDescription, warn: Warn): { pool: Pool; close(): Promise<void> } {
  const { maxConnections, connectTimeoutMs } = poolLimits(description.parameters)
  const sockets = new PoolSockets()
  class PooledClient extends createClientClass(description, warn) {
    constructor() {
      super()
      sockets.add(this.connection.stream)
    }
  }
  const pool = new (loadPg(description).Pool)({
    Client: PooledClient,
    max: maxConnections,
    connectionTimeoutMillis: connectTimeoutMs,
    allowExitOnIdle: true,
  })
  // The pool discards a broken connection, and its query reports the error.
  pool.on('error', () => {}).on('connect', (client: EventEmitter) => client.on('error', () => {}))
  dedicatedPools.add(pool)
  return { pool, close: () => sockets.close(pool.end()) }
}
