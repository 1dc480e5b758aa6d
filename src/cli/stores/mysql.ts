/** What a URL of MySQL says. The driver would take any parameter for an option of its own, so all of them are read here. */
import { parseDuration, writtenDuration } from '../output/duration.js'
import { type Credentials, type Endpoint, invalidUrl, unknownParameter, urlParts } from './url-parts.js'
import { hostsText, loginText, queryText } from './url-text.js'

/** Settings of everybody who uses the server, which must reach nested and other processes: that is why they stand in the URL. */
export interface MysqlParameters {
  readonly maxTtlMs?: number
  readonly maxConnections?: number
  readonly connectTimeoutMs?: number
  readonly fencing?: 'none'
}

/** How to reach it. */
export interface MysqlWay {
  readonly socket?: string
  /** `verify` checks the certificate chain and the host name, `verify-ca` only the chain, `encrypt` neither. */
  readonly ssl?: 'verify' | 'verify-ca' | 'encrypt'
  /** The authority that signed it: a PEM file. */
  readonly sslCa?: string
}

export interface MysqlDescription {
  readonly kind: 'mysql'
  readonly endpoints: readonly Endpoint[]
  readonly credentials: Credentials | null
  readonly database: string
  readonly parameters: MysqlParameters
  readonly way: MysqlWay
}

const OURS: Readonly<Record<string, (url: string, text: string) => MysqlParameters>> = {
  'max-ttl': (_, text) => ({ maxTtlMs: parseDuration('max-ttl in the URL of the store', text) }),
  fencing: (url, text) => {
    if (text === 'none') return { fencing: text }
    throw invalidUrl(url, `fencing must be none or left out, but got ${JSON.stringify(text)}`)
  },
  'max-connections': (url, text) => {
    if (/^[1-9]\d*$/.test(text)) return { maxConnections: Number(text) }
    throw invalidUrl(url, `max-connections must be a positive whole number, but got ${JSON.stringify(text)}`)
  },
  'connect-timeout': (_, text) => ({
    connectTimeoutMs: parseDuration('connect-timeout in the URL of the store', text),
  }),
}
const WAYS: Readonly<Record<string, (url: string, text: string) => MysqlWay>> = {
  socket: (_, text) => ({ socket: text }),
  ssl: (url, text) => {
    if (text === 'verify' || text === 'verify-ca' || text === 'encrypt') return { ssl: text }
    throw invalidUrl(url, `ssl must be verify, verify-ca or encrypt, but got ${JSON.stringify(text)}`)
  },
  'ssl-ca': (_, text) => ({ sslCa: text }),
}

/** @throws CliError (exit 64) that names what is known. */
export function readMysql(url: string): MysqlDescription {
  const { endpoints, credentials, path, parameters: given } = urlParts(url, 3_306)
  if (endpoints.length > 1)
    throw invalidUrl(url, 'one server has one host: give the primary, or a name that leads to it')
  let parameters: MysqlParameters = {}
  let way: MysqlWay = {}
  for (const [name, text] of given) {
    const [ours, other] = [OURS, WAYS].map((table) => (Object.hasOwn(table, name) ? table[name] : undefined))
    if (ours) parameters = { ...parameters, ...(ours(url, text) as MysqlParameters) }
    else if (other) way = { ...way, ...(other(url, text) as MysqlWay) }
    else throw unknownParameter(url, name, [...Object.keys(OURS), ...Object.keys(WAYS)])
    if (name === 'ssl-ca' && way.ssl !== 'verify') way = { ...way, ssl: 'verify-ca' }
  }
  if (endpoints.length === 0 && way.socket === undefined)
    throw invalidUrl(
      url,
      'it names no host; a socket is named behind the question mark: mysql:///database?socket=/run/mysqld/mysqld.sock',
    )
  if (path === '' && parameters.fencing === undefined)
    throw invalidUrl(
      url,
      'name the database in which the fences are kept: mysql://host/database (or do without: ?fencing=none)',
    )
  return { kind: 'mysql', endpoints, credentials, database: path, parameters, way }
}

/** One that says the same. `login` takes the place of user and password. */
export function mysqlUrl(
  { endpoints, credentials, database, parameters, way }: MysqlDescription,
  login?: string,
): string {
  const { maxTtlMs, fencing, maxConnections, connectTimeoutMs } = parameters
  const { socket, ssl, sslCa } = way
  const query = queryText({
    'max-ttl': maxTtlMs === undefined ? undefined : writtenDuration(maxTtlMs),
    fencing,
    'max-connections': maxConnections?.toString(),
    'connect-timeout': connectTimeoutMs === undefined ? undefined : writtenDuration(connectTimeoutMs),
    socket,
    ssl: sslCa === undefined || ssl === 'verify' ? ssl : undefined,
    'ssl-ca': sslCa,
  })
  // Without a password there is nothing to hide.
  const isSecret = login !== undefined && credentials?.password
  const who = loginText(credentials, isSecret ? login : undefined)
  return `mysql://${who}${hostsText(endpoints)}/${encodeURIComponent(database)}${query}`
}
