/** The MySQL adapter. It parses the whole URL, because mysql2 would treat any parameter as one of its options. */
import { readFileSync } from 'node:fs'
import type { MysqlConnect, MysqlConnectionLike } from '../stores/mysql.js'
import type { Address } from '../util/address.js'
import { errorMessage } from '../util/error-message.js'
import { RESTART_GRACE_MAX_TTL, type StoreAdapter, serverId } from './adapter.js'
import { bundledDriver, installedDriver } from './drivers.js'
import { formatExactDuration, parseDuration } from './duration.js'
import { InputError } from './input-error.js'
import { setTlsHost } from './tls-files.js'
import {
  type Credentials,
  formatCredentials,
  formatHosts,
  formatQuery,
  invalidUrl,
  splitUrl,
  unknownParameter,
} from './url-parts.js'

/** These settings are URL parameters rather than flags, so that nested calls inherit them. */
interface MysqlParameters {
  readonly maxTtlMs?: number
  readonly maxConnections?: number
  readonly connectTimeoutMs?: number
  readonly fencing?: 'none'
}

interface MysqlTransport {
  readonly socket?: string
  /** `verify` checks the certificate chain and the host name, `verify-ca` only the chain, `encrypt` neither. */
  readonly ssl?: 'verify' | 'verify-ca' | 'encrypt'
  /** The path of a PEM file with the certificate authority to trust. */
  readonly sslCa?: string
}

export interface MysqlDescription {
  readonly kind: 'mysql'
  readonly endpoints: readonly Address[]
  readonly credentials: Credentials | null
  readonly database: string
  readonly parameters: MysqlParameters
  readonly transport: MysqlTransport
}

const STORE_PARAMETERS: Readonly<Record<string, (url: string, text: string) => MysqlParameters>> = {
  'max-ttl': (_, text) => ({ maxTtlMs: parseDuration('max-ttl in the store URL', text) }),
  fencing: (url, text) => {
    if (text === 'none') return { fencing: text }
    throw invalidUrl(url, `fencing must be none or omitted, but got ${JSON.stringify(text)}`)
  },
  'max-connections': (url, text) => {
    if (/^[1-9]\d*$/.test(text)) return { maxConnections: Number(text) }
    throw invalidUrl(url, `max-connections must be a positive whole number, but got ${JSON.stringify(text)}`)
  },
  'connect-timeout': (_, text) => ({
    connectTimeoutMs: parseDuration('connect-timeout in the store URL', text),
  }),
}
const TRANSPORT_PARAMETERS: Readonly<Record<string, (url: string, text: string) => MysqlTransport>> = {
  socket: (_, text) => ({ socket: text }),
  ssl: (url, text) => {
    if (text === 'verify' || text === 'verify-ca' || text === 'encrypt') return { ssl: text }
    throw invalidUrl(url, `ssl must be verify, verify-ca or encrypt, but got ${JSON.stringify(text)}`)
  },
  'ssl-ca': (_, text) => ({ sslCa: text }),
}

export function parseMysqlUrl(url: string): MysqlDescription {
  const { endpoints, credentials, path, parameters: given } = splitUrl(url, 3_306)
  if (endpoints.length > 1)
    throw invalidUrl(url, 'only one host is allowed; specify the primary, or a name that resolves to it')
  let parameters: MysqlParameters = {}
  let transport: MysqlTransport = {}
  for (const [name, text] of given) {
    const parseStore = Object.hasOwn(STORE_PARAMETERS, name) ? STORE_PARAMETERS[name] : undefined
    const parseTransport = Object.hasOwn(TRANSPORT_PARAMETERS, name) ? TRANSPORT_PARAMETERS[name] : undefined
    if (parseStore) parameters = { ...parameters, ...parseStore(url, text) }
    else if (parseTransport) transport = { ...transport, ...parseTransport(url, text) }
    else throw unknownParameter(url, name, [...Object.keys(STORE_PARAMETERS), ...Object.keys(TRANSPORT_PARAMETERS)])
    if (name === 'ssl-ca' && transport.ssl !== 'verify') transport = { ...transport, ssl: 'verify-ca' }
  }
  if (endpoints.length === 0 && transport.socket === undefined)
    throw invalidUrl(url, 'missing host; for a Unix socket, use mysql:///database?socket=/run/mysqld/mysqld.sock')
  if (path === '' && parameters.fencing === undefined)
    throw invalidUrl(
      url,
      'missing database for the fencing tokens; use mysql://host/database, or disable fencing with ?fencing=none',
    )
  return { kind: 'mysql', endpoints, credentials, database: path, parameters, transport }
}

/** Builds an equivalent URL. If `mask` is given, it replaces the credentials. */
export function formatMysqlUrl(
  { endpoints, credentials, database, parameters, transport }: MysqlDescription,
  mask?: string,
): string {
  const { maxTtlMs, fencing, maxConnections, connectTimeoutMs } = parameters
  const { socket, ssl, sslCa } = transport
  const query = formatQuery({
    'max-ttl': maxTtlMs === undefined ? undefined : formatExactDuration(maxTtlMs),
    fencing,
    'max-connections': maxConnections?.toString(),
    'connect-timeout': connectTimeoutMs === undefined ? undefined : formatExactDuration(connectTimeoutMs),
    socket,
    ssl: sslCa === undefined || ssl === 'verify' ? ssl : undefined,
    'ssl-ca': sslCa,
  })
  // A user name without a password is not secret.
  const isSecret = mask !== undefined && credentials?.password
  const userinfo = formatCredentials(credentials, isSecret ? mask : undefined)
  return `mysql://${userinfo}${formatHosts(endpoints)}/${encodeURIComponent(database)}${query}`
}

interface Mysql {
  createConnection(config: object): MysqlConnectionLike & { readonly stream: object }
}

function createConnect({ endpoints: [server], credentials, database, transport }: MysqlDescription): MysqlConnect {
  const verifyIdentity = transport.ssl === 'verify'
  // Early versions of mysql2 silently ignore `verifyIdentity`, so it is entrusted only to the tested version or later.
  const mysql = (installedDriver('mysql2', 3, verifyIdentity ? 27 : 0) ?? bundledDriver('mysql2')) as Mysql
  const config = {
    ...(server && { host: server.host, port: server.port }),
    ...(transport.socket !== undefined && { socketPath: transport.socket }),
    ...(credentials && { user: credentials.username, password: credentials.password }),
    ...(database && { database }),
    ...(transport.ssl && {
      ssl: {
        rejectUnauthorized: transport.ssl !== 'encrypt',
        verifyIdentity,
        ...(transport.sslCa && { ca: readCertificate(transport.sslCa) }),
      },
    }),
  }
  return () => {
    const connection = mysql.createConnection(config)
    if (server) setTlsHost(connection.stream, server.host)
    return connection
  }
}

function readCertificate(path: string): string {
  try {
    return readFileSync(path, 'utf8')
  } catch (cause) {
    throw new InputError(`cannot read the ssl-ca file in the store URL: ${errorMessage(cause)}`, { cause })
  }
}

function describe(store: MysqlDescription): string {
  const host = formatHosts(store.endpoints) || store.transport.socket
  return `mysql at ${host}${store.database && `, database ${store.database}`}`
}

export const mysqlAdapter: StoreAdapter<MysqlDescription> = {
  schemes: { mysql: parseMysqlUrl, mariadb: parseMysqlUrl },
  restartGrace: true,
  forceRevokeOnly: true,
  maxTtl: RESTART_GRACE_MAX_TTL,
  format: formatMysqlUrl,
  describe,
  async open(description, { trustRestart }) {
    const { mysqlStore } = await import('../stores/mysql.js')
    const connect = createConnect(description)
    const options = { ...description.parameters, location: describe(description), trustRestart }
    return mysqlStore(connect, options)
  },
  quorumMember: (store) => ({
    serverId: serverId(store.kind, store.endpoints),
    name: describe({ ...store, database: '' }),
  }),
}
