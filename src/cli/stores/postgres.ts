/** What a URL of PostgreSQL says. The driver reads most of it by itself; ours are a few parameters. */
import { parseDuration, writtenDuration } from '../output/duration.js'
import { type Credentials, type Endpoint, invalidUrl, unknownParameter, urlParts } from './url-parts.js'

/** Settings of everybody who uses the database, which must reach nested and other processes: that is why they stand in the URL. */
export interface PostgresParameters {
  readonly maxTtlMs?: number
  readonly connectTimeoutMs?: number
  readonly pooler?: 'session'
  readonly fencing?: 'none'
}

export interface PostgresDescription {
  readonly kind: 'postgres'
  /** For the driver: without what is ours. Has the password. */
  readonly url: string
  /** At most one: without a host the driver's own default stands (a socket in its usual place, or `?host=`). */
  readonly endpoints: readonly Endpoint[]
  readonly credentials: Credentials | null
  readonly database: string
  readonly parameters: PostgresParameters
}

const OURS: Readonly<Record<string, (url: string, text: string) => PostgresParameters>> = {
  'max-ttl': (_, text) => ({ maxTtlMs: parseDuration('max-ttl in the URL of the store', text) }),
  pooler: (url, text) => {
    if (text === 'session') return { pooler: text }
    throw invalidUrl(url, `pooler must be session, but got ${JSON.stringify(text)}: no other mode can hold locks`)
  },
  fencing: (url, text) => {
    if (text === 'none') return { fencing: text }
    throw invalidUrl(url, `fencing must be none or left out, but got ${JSON.stringify(text)}`)
  },
  'connect-timeout': (_, text) => ({
    connectTimeoutMs: parseDuration('connect-timeout in the URL of the store', text),
  }),
}
/** What the library pg takes from a URL. */
const THEIRS = [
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

/** @throws CliError (exit 64) that names what is known. */
export function readPostgres(url: string): PostgresDescription {
  if (/^\w+:\/\/(?:[^@/]*@)?%2F/i.test(url))
    throw invalidUrl(url, 'a socket is named behind the question mark: postgres:///database?host=/run/postgresql')
  const { endpoints, credentials, path, parameters: given } = urlParts(url, 5_432)
  if (endpoints.length > 1)
    throw invalidUrl(url, 'one server has one host: give the primary, or a name that leads to it')
  let parameters: PostgresParameters = {}
  const rest: string[] = []
  for (const [name, text] of given) {
    const read = Object.hasOwn(OURS, name) ? OURS[name] : undefined
    if (read) parameters = { ...parameters, ...read(url, text) }
    else if (THEIRS.includes(name)) rest.push(`${name}=${encodeURIComponent(text).replaceAll('%2F', '/')}`)
    else throw unknownParameter(url, name, [...Object.keys(OURS), ...THEIRS])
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

/** One that says the same. `login` takes the place of user and password. */
export function postgresUrl({ url, parameters, credentials }: PostgresDescription, login?: string): string {
  const { maxTtlMs, pooler, fencing, connectTimeoutMs } = parameters
  const written = {
    'max-ttl': maxTtlMs === undefined ? undefined : writtenDuration(maxTtlMs),
    pooler,
    fencing,
    'connect-timeout': connectTimeoutMs === undefined ? undefined : writtenDuration(connectTimeoutMs),
  }
  const ours = Object.entries(written).flatMap(([name, value]) => (value === undefined ? [] : [`${name}=${value}`]))
  // Without a password there is nothing to hide.
  const isSecret = login !== undefined && credentials !== null && credentials.password !== ''
  const shown = isSecret ? url.replace(/^(\w+:\/\/)[^@/?]*@/, `$1${login}@`) : url
  return ours.length === 0 ? shown : `${shown}${shown.includes('?') ? '&' : '?'}${ours.join('&')}`
}

/** Where the driver looks when the URL names no host. */
export const postgresHost = ({ url }: PostgresDescription): string => {
  const named = /[?&]host=([^&]+)/.exec(url)?.[1]
  return named ? decodeURIComponent(named) : (process.env.PGHOST ?? 'its default address')
}
