/** Creates `mysql2` connections and pools from a URL. */
import type { EventEmitter } from 'node:events'
import { connect, type Socket } from 'node:net'
import { inRootContext } from '../runtime/async-context.js'
import { systemEnvironment, type Timer } from '../runtime/environment.js'
import { registeredModules } from '../runtime/optional-module.js'
import { hasRequestTimers } from '../runtime/request-clock.js'
import { logOut } from '../stores/mysql/table/login.js'
import type { MysqlConnect, MysqlConnectionLike } from '../stores/mysql.js'
import { DEFAULT_CONNECT_TIMEOUT_MS } from '../stores/sql-session/options.js'
import { dedicatedPools } from '../stores/sql-table/client.js'
import type { Warn } from '../util/warnings.js'
import { bundledDriver, installedDriver } from './drivers.js'
import { type ConnectionSettings, PreferredTls } from './mysql-tls.js'
import type { MysqlDescription } from './mysql-url.js'
import { PoolSockets, poolLimits } from './pool.js'
import { renewableTls } from './renewable-tls.js'
import { readParameterFile, setTlsHost } from './tls-files.js'

type Callback = (error: unknown, connection?: Connection) => void
type Connection = MysqlConnectionLike &
  EventEmitter & {
    readonly stream: Socket
    readonly config: ConnectionSettings & { readonly connectTimeout?: number }
    end(callback: Callback): void
    connect(callback: Callback): void
    query(text: string, callback: Callback): void
  }
type AuthPlugin = (context: object) => (data: Buffer) => Buffer | null

/** These plugins send the password itself, encrypted with the server's RSA key or by TLS. */
const PASSWORD_PLUGINS = ['caching_sha2_password', 'sha256_password'] as const

interface Pool {
  query(text: string, values?: unknown[]): Promise<unknown>
  end(): Promise<void>
}

interface Mysql {
  createConnection(config: object): Connection
  createPool(config: object): EventEmitter & { promise(): Pool; getConnection(callback: Callback): void }
  readonly authPlugins: Record<(typeof PASSWORD_PLUGINS)[number], (options: object) => AuthPlugin>
}

/** An open connection keeps a serverless database from pausing. */
const IDLE_TIMEOUT_MS = 180_000
const DRIVER_CONNECT_TIMEOUT_MS = 10_000
const LOGOUT_TIMEOUT_MS = 5_000
/** The login tokens of AWS, Azure and Google Cloud. Once one has expired, only the open connections still work. */
const EXPIRING_TOKEN = /X-Amz-Signature=|^eyJ[\w-]+\.eyJ|^ya29\./

const LOOPBACK = /^(?:localhost|127(?:\.\d+){3}|::1)$/i

/** Returns login plugins that call `onExposed` when they protect the password with a key that is not verified. */
function watchedPlugins(mysql: Mysql, password: string | undefined, onExposed: () => void): Record<string, AuthPlugin> {
  const watch =
    (plugin: AuthPlugin): AuthPlugin =>
    (context) => {
      const respond = plugin(context)
      return (data) => {
        const response = respond(data)
        if (password && String(response) === `${password}\0`) onExposed()
        return response
      }
    }
  return Object.fromEntries(
    PASSWORD_PLUGINS.map((name) => [name, watch(mysql.authPlugins[name]({ onServerPublicKey: onExposed }))]),
  )
}

const awaitConnection = (start: (callback: Callback) => void): Promise<Connection> =>
  new Promise((resolve, reject) => start((error, connection) => (connection ? resolve(connection) : reject(error))))

/** mysql2 keeps this object, and reuses its TLS context and sessions until a property has another value. */
function sslOptions({ ssl, sslCa, sslCert, sslKey }: MysqlDescription['transport'], warn: Warn): object {
  const options = { rejectUnauthorized: ssl !== 'encrypt', verifyIdentity: ssl === 'verify' }
  const files = renewableTls({ ca: ['ssl-ca', sslCa], cert: ['ssl-cert', sslCert], key: ['ssl-key', sslKey] }, warn)
  for (const [name, current] of Object.entries(files))
    Object.defineProperty(options, name, { enumerable: true, get: () => current[0] })
  return options
}

/** By default, mysql2 compiles a parser for each kind of result. Its other parser is slower. */
function canGenerateCode(): boolean {
  // Cloudflare Workers allow it only during startup, which is over before the first query.
  if (hasRequestTimers()) return false
  try {
    return new Function('return true')()
  } catch {
    return false
  }
}

function configure({ endpoints: [server], credentials, database, transport }: MysqlDescription, warn: Warn) {
  const { socket, ssl: mode, sslCa, sslCert, sslKey, serverPublicKey, ...driverOptions } = transport
  const ssl = mode === 'false' ? undefined : mode
  // Early versions of mysql2 ignore these settings, so they are entrusted only to the tested version or later.
  const needsRecent = ssl === 'verify' || serverPublicKey || Object.keys(driverOptions).length > 0
  const disableEval = !canGenerateCode()
  // That option came with version 3.13. A registered driver has an unknown version, and no copy to fall back on.
  const minMinor = disableEval && !registeredModules.has('mysql2') ? 13 : 0
  const older = needsRecent || installedDriver('mysql2', 3, 27) ? undefined : installedDriver('mysql2', 3, minMinor)
  const mysql = (older ?? installedDriver('mysql2', 3, 27) ?? bundledDriver('mysql2')) as Mysql
  const isExposed = server && !LOOPBACK.test(server.host) && !socket && !ssl
  // Unverified TLS would reveal a password that the URL protects with a known key, or refuses to send.
  const prefersTls = isExposed && !mode && !older && !serverPublicKey && transport.allowPublicKeyRetrieval !== false
  const onExposed = () =>
    warn(
      'HOLDFAST_UNVERIFIED_LOGIN',
      `the password for mysql at ${server?.host} was encrypted with an unverified key, which an attacker on the ` +
        'network could replace; in the store URL, set ssl-ca or server-public-key to a PEM file, ' +
        'or accept the risk with allow-public-key-retrieval=yes',
    )
  const config = {
    ...server,
    ...(socket && { socketPath: socket }),
    ...(credentials && { user: credentials.username, password: credentials.password }),
    ...(database && { database }),
    // Without TLS, a user's first login to MySQL 8 needs the server's RSA key. Older drivers fetch it by default.
    ...(!older && { allowPublicKeyRetrieval: true }),
    ...(isExposed &&
      transport.allowPublicKeyRetrieval === undefined && {
        authPlugins: watchedPlugins(mysql, credentials?.password, onExposed),
      }),
    ...(serverPublicKey && { serverPublicKey: readParameterFile('server-public-key', serverPublicKey) }),
    ...(disableEval && { disableEval }),
    ...driverOptions,
    ...(ssl && { ssl: sslOptions(transport, warn) }),
  }
  return { mysql, config, prefersTls }
}

interface Source {
  readonly tls: PreferredTls | undefined
  close(): Promise<void>
}

export function createConnect(description: MysqlDescription, warn: Warn): Source & { connect: MysqlConnect } {
  const { mysql, config, prefersTls } = configure(description, warn)
  const { connectTimeoutMs = DEFAULT_CONNECT_TIMEOUT_MS } = description.parameters
  const tls = prefersTls ? new PreferredTls(connectTimeoutMs) : undefined
  // The driver's own limit must not end a login before the store's does.
  const connectTimeout = Math.max(DRIVER_CONNECT_TIMEOUT_MS, connectTimeoutMs + 1_000)
  const create = () => {
    // A waiter requests its lock and its fencing token in one query.
    const connection = mysql.createConnection({ ...config, connectTimeout, multipleStatements: true })
    if (config.host) setTlsHost(connection.stream, config.host)
    tls?.watch(connection.stream, connection.config)
    return connection
  }
  // The store cannot close a connection until it has received it.
  const loggingIn = new Set<Socket>()
  let isClosed = false
  const logIn = async () => {
    if (isClosed) throw new Error('the store is closed')
    const connection = create()
    const socket = connection.stream
    loggingIn.add(socket)
    connection.on('error', () => {})
    return awaitConnection((done) => connection.connect((error) => done(error, error ? undefined : connection)))
      .catch((error: unknown) => {
        socket.destroy()
        throw error
      })
      .finally(() => loggingIn.delete(socket))
  }
  return {
    tls,
    connect: tls ? () => tls.connect(logIn) : create,
    async close() {
      isClosed = true
      for (const socket of loggingIn) socket.destroy()
    },
  }
}

/** mysql2's own `idleTimeout` would keep the process running. */
function closeIdleConnections(pool: EventEmitter): void {
  const { clock } = systemEnvironment()
  const timers = new WeakMap<Connection, Timer>()
  const cancel = (connection: Connection) => timers.get(connection)?.cancel()
  const schedule = (connection: Connection, ms: number, action: () => void) =>
    inRootContext(() => timers.set(connection, clock.timer(ms, action)))
  const close = (connection: Connection) => {
    logOut(connection)
    schedule(connection, LOGOUT_TIMEOUT_MS, () => connection.stream.destroy())
  }
  pool
    .on('connection', (connection: Connection) => connection.stream.once('close', () => cancel(connection)))
    .on('acquire', cancel)
    .on('release', (connection: Connection) => schedule(connection, IDLE_TIMEOUT_MS, () => close(connection)))
}

export function createPool(description: MysqlDescription, warn: Warn): Source & { pool: Pool } {
  const { mysql, config, prefersTls } = configure(description, warn)
  const { maxConnections, connectTimeoutMs } = poolLimits(description.parameters)
  const tls = prefersTls ? new PreferredTls(connectTimeoutMs) : undefined
  const { socketPath, host = 'localhost', port = 3_306 } = config
  const sockets = new PoolSockets()
  const stream = (options: { config: ConnectionSettings }) => {
    const socket = socketPath ? connect(socketPath) : connect({ host, port, noDelay: true, keepAlive: true })
    setTlsHost(socket, host)
    tls?.watch(socket, options.config)
    return sockets.add(socket)
  }
  const core = mysql
    .createPool({ ...config, stream, connectionLimit: maxConnections, connectTimeout: connectTimeoutMs })
    // The pool discards a broken connection, and its query reports the error.
    .on('connection', (connection: Connection) => connection.on('error', () => {}))
    // A server can turn autocommit off for every session. If this statement fails, the store refuses the connection.
    .on('connection', (connection: Connection) => connection.query('SET autocommit = 1', () => {}))
    .on('acquire', (connection: Connection) => connection.stream.ref())
    .on('release', (connection: Connection) => connection.stream.unref())
  // Without `connect-timeout`, the next call would have to log in within its own timeout.
  const mayPause = description.parameters.connectTimeoutMs !== undefined
  if (mayPause && !EXPIRING_TOKEN.test(description.credentials?.password ?? '')) closeIdleConnections(core)
  if (tls) {
    const borrow = core.getConnection.bind(core)
    core.getConnection = (done) =>
      void tls.connect(() => awaitConnection(borrow)).then((each) => done(null, each), done)
  }
  const pool = core.promise()
  dedicatedPools.add(pool)
  const close = () => {
    // If a socket is destroyed without an error during a TLS handshake, mysql2 emits an error that nobody can handle.
    return sockets.close(pool.end(), new Error('the store is closed'))
  }
  return { pool, tls, close }
}
