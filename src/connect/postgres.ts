/** The PostgreSQL adapter. It extracts holdfast's parameters and passes the rest of the URL to the driver. */
import type { Connect, PgClientLike } from '../stores/postgres.js'
import type { Address } from '../util/address.js'
import { errorMessage } from '../util/error-message.js'
import { RESTART_GRACE_MAX_TTL, type StoreAdapter, serverId } from './adapter.js'
import { bundledDriver, installedDriver } from './drivers.js'
import { formatExactDuration, parseDuration } from './duration.js'
import { setTlsHost } from './tls-files.js'
import { type Credentials, formatHosts, invalidUrl, splitUrl, unknownParameter } from './url-parts.js'

/** These settings are URL parameters rather than flags, so that nested calls inherit them. */
interface PostgresParameters {
  readonly maxTtlMs?: number
  readonly connectTimeoutMs?: number
  readonly pooler?: 'session'
  readonly fencing?: 'none'
}

export interface PostgresDescription {
  readonly kind: 'postgres'
  /** The driver's connection string, without holdfast's parameters. It contains the password. */
  readonly url: string
  /** At most one address. If there is none, the driver uses `?host=` or its default. */
  readonly endpoints: readonly Address[]
  readonly credentials: Credentials | null
  readonly database: string
  readonly parameters: PostgresParameters
}

const STORE_PARAMETERS: Readonly<Record<string, (url: string, text: string) => PostgresParameters>> = {
  'max-ttl': (_, text) => ({ maxTtlMs: parseDuration('max-ttl in the store URL', text) }),
  pooler: (url, text) => {
    if (text === 'session') return { pooler: text }
    throw invalidUrl(url, `pooler must be session, but got ${JSON.stringify(text)}; other modes cannot hold locks`)
  },
  fencing: (url, text) => {
    if (text === 'none') return { fencing: text }
    throw invalidUrl(url, `fencing must be none or omitted, but got ${JSON.stringify(text)}`)
  },
  'connect-timeout': (_, text) => ({
    connectTimeoutMs: parseDuration('connect-timeout in the store URL', text),
  }),
}
/** Parameters that are passed on to pg. */
const DRIVER_PARAMETERS = [
  'host',
  'port',
  'sslmode',
  'ssl',
  'sslrootcert',
  'sslcert',
  'sslkey',
  'sslnegotiation',
  'application_name',
  'options',
  'client_encoding',
]

export function parsePostgresUrl(url: string): PostgresDescription {
  if (/^\w+:\/\/(?:[^@/]*@)?%2F/i.test(url))
    throw invalidUrl(url, 'specify a Unix socket with the host parameter: postgres:///database?host=/run/postgresql')
  const { endpoints, credentials, path, parameters: given } = splitUrl(url, 5_432)
  if (endpoints.length > 1)
    throw invalidUrl(url, 'only one host is allowed; specify the primary, or a name that resolves to it')
  let parameters: PostgresParameters = {}
  const rest: string[] = []
  for (const [name, text] of given) {
    const read = Object.hasOwn(STORE_PARAMETERS, name) ? STORE_PARAMETERS[name] : undefined
    if (read) parameters = { ...parameters, ...read(url, text) }
    else if (DRIVER_PARAMETERS.includes(name)) rest.push(`${name}=${encodeURIComponent(text).replaceAll('%2F', '/')}`)
    else throw unknownParameter(url, name, [...Object.keys(STORE_PARAMETERS), ...DRIVER_PARAMETERS])
  }
  const bare = url.replace(/\?.*$/s, '')
  return {
    kind: 'postgres',
    url: rest.length === 0 ? bare : `${bare}?${rest.join('&')}`,
    endpoints,
    credentials,
    database: path,
    parameters,
  }
}

/** Builds an equivalent URL. If `mask` is given, it replaces the credentials. */
export function formatPostgresUrl({ url, parameters, credentials }: PostgresDescription, mask?: string): string {
  const { maxTtlMs, pooler, fencing, connectTimeoutMs } = parameters
  const values = {
    'max-ttl': maxTtlMs === undefined ? undefined : formatExactDuration(maxTtlMs),
    pooler,
    fencing,
    'connect-timeout': connectTimeoutMs === undefined ? undefined : formatExactDuration(connectTimeoutMs),
  }
  const pairs = Object.entries(values).flatMap(([name, value]) => (value === undefined ? [] : [`${name}=${value}`]))
  // A user name without a password is not secret.
  const isSecret = mask !== undefined && credentials !== null && credentials.password !== ''
  const base = isSecret ? url.replace(/^(\w+:\/\/)[^@/?]*@/, `$1${mask}@`) : url
  return pairs.length === 0 ? base : `${base}${base.includes('?') ? '&' : '?'}${pairs.join('&')}`
}

/** Returns the host that the driver uses if the URL has none before the path. */
function fallbackHost({ url }: PostgresDescription): string {
  const host = /[?&]host=([^&]+)/.exec(url)?.[1]
  return host ? decodeURIComponent(host) : (process.env.PGHOST ?? 'its default address')
}

interface Pg {
  readonly Client: new (config: object) => PgClientLike & { host: string; connection: { stream: object } }
}

function createConnect({ url }: PostgresDescription): Connect {
  const pg = (installedDriver('pg', 8) ?? bundledDriver('pg')) as Pg
  const connect = () => {
    const client = new pg.Client({ connectionString: url })
    setTlsHost(client.connection.stream, client.host)
    return client
  }
  try {
    // The constructor reads the TLS files in the URL, so call it now to report a bad path as a usage error.
    connect()
  } catch (cause) {
    throw invalidUrl(url, errorMessage(cause), { cause })
  }
  return connect
}

function describe(store: PostgresDescription): string {
  const host = formatHosts(store.endpoints) || fallbackHost(store)
  return `postgres at ${host}${store.database && `, database ${store.database}`}`
}

export const postgresAdapter: StoreAdapter<PostgresDescription> = {
  schemes: { postgres: parsePostgresUrl, postgresql: parsePostgresUrl },
  restartGrace: true,
  maxTtl: RESTART_GRACE_MAX_TTL,
  format: formatPostgresUrl,
  describe,
  async open(description, { trustRestart }) {
    const { postgresStore } = await import('../stores/postgres.js')
    const connect = createConnect(description)
    const options = { ...description.parameters, location: describe(description), trustRestart }
    return postgresStore(connect, options)
  },
  quorumMember: (store) => ({
    serverId: serverId(store.kind, store.endpoints),
    name: describe({ ...store, database: '' }),
  }),
}
