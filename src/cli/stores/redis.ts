/** What a URL of Redis says, for one server, Sentinel or a Cluster, and how to write one that says the same. */
import { parseDuration, writtenDuration } from '../output/duration.js'
import { fileOf, requireBoth, TLS_FILES, type TlsFiles } from './tls-files.js'
import { type Credentials, type Endpoint, invalidUrl, type UrlParts, unknownParameter, urlParts } from './url-parts.js'
import { hostsText, loginText, queryText } from './url-text.js'

/** Settings of the whole fleet, which must reach nested and other processes: that is why they stand in the URL. */
export interface RedisParameters extends TlsFiles {
  readonly maxTtlMs?: number
  readonly connectTimeoutMs?: number
  readonly prefix?: string
  readonly allowEviction?: boolean
  readonly waitReplicas?: number
  readonly sentinelUser?: string
  /** Absolute. */
  readonly sentinelPasswordFile?: string
}

interface Described {
  readonly endpoints: readonly Endpoint[]
  readonly credentials: Credentials | null
  readonly tls: boolean
  readonly database: number
  readonly parameters: RedisParameters
}

export interface RedisDescription extends Described {
  /** Has exactly one endpoint. */
  readonly kind: 'redis'
}

export interface SentinelDescription extends Described {
  /** Its endpoints are the sentinels; credentials and database are those of the servers. */
  readonly kind: 'redis-sentinel'
  readonly master: string
}

export interface ClusterDescription extends Described {
  /** Its endpoints are the nodes to begin with. The database is always 0. */
  readonly kind: 'redis-cluster'
}

export type AnyRedis = RedisDescription | SentinelDescription | ClusterDescription

type Reader = (url: string, text: string) => RedisParameters

const PARAMETERS: Record<string, Reader> = {
  'max-ttl': (_, text) => ({ maxTtlMs: parseDuration('max-ttl in the URL of the store', text) }),
  prefix: (url, prefix) => {
    if (prefix === '') throw invalidUrl(url, 'prefix must not be empty')
    return { prefix }
  },
  'allow-eviction': (url, text) => {
    if (text !== 'yes' && text !== 'no')
      throw invalidUrl(url, `allow-eviction must be yes or no, but got ${JSON.stringify(text)}`)
    return { allowEviction: text === 'yes' }
  },
  'wait-replicas': (url, text) => {
    if (!/^(?:\d|10)$/.test(text))
      throw invalidUrl(url, `wait-replicas must be a whole number from 0 to 10, but got ${JSON.stringify(text)}`)
    return { waitReplicas: Number(text) }
  },
  'connect-timeout': (_, text) => ({
    connectTimeoutMs: parseDuration('connect-timeout in the URL of the store', text),
  }),
  'sentinel-user': (url, sentinelUser) => {
    if (sentinelUser === '') throw invalidUrl(url, 'sentinel-user must not be empty')
    return { sentinelUser }
  },
  'sentinel-password-file': (url, path) => ({
    sentinelPasswordFile: fileOf(url, 'sentinel-password-file', path, 'a file'),
  }),
  ...TLS_FILES,
}
const OF_TLS = Object.keys(TLS_FILES)
const OF_SENTINEL = ['sentinel-user', 'sentinel-password-file']

/** @throws CliError (exit 64) that names what is known. */
export function readRedis(url: string, tls: boolean): RedisDescription {
  const { endpoints, credentials, path, parameters } = hostsOf(url, 6_379)
  if (endpoints.length > 1)
    throw invalidUrl(url, 'one server has one host; write redis+sentinel://h1,h2/master or redis+cluster://h1,h2')
  if (!/^\d{0,6}$/.test(path))
    throw invalidUrl(url, 'what follows the host is the number of a database: redis://host/0')
  return {
    kind: 'redis',
    endpoints,
    credentials,
    tls,
    database: Number(path),
    parameters: parametersIn(url, parameters, tls, []),
  }
}

/** `redis+sentinel://user:password@h1,h2,h3/mymaster/0`. @throws CliError (exit 64) that names what is known. */
export function readSentinel(url: string, tls: boolean): SentinelDescription {
  const { endpoints, credentials, path, parameters } = hostsOf(url, 26_379)
  const [, master, database] = /^([^/]+?)(?:\/(\d{0,6}))?$/.exec(path) ?? []
  if (master === undefined)
    throw invalidUrl(
      url,
      'name the master after the hosts: redis+sentinel://h1,h2/mymaster, or …/mymaster/0 with a database',
    )
  return {
    kind: 'redis-sentinel',
    endpoints,
    credentials,
    tls,
    master,
    database: Number(database ?? 0),
    parameters: parametersIn(url, parameters, tls, OF_SENTINEL),
  }
}

/** `redis+cluster://user:password@h1,h2:6380`. @throws CliError (exit 64) that names what is known. */
export function readCluster(url: string, tls: boolean): ClusterDescription {
  const { endpoints, credentials, path, parameters } = hostsOf(url, 6_379)
  if (path !== '') throw invalidUrl(url, 'nothing may follow the hosts: a cluster has one database')
  return {
    kind: 'redis-cluster',
    endpoints,
    credentials,
    tls,
    database: 0,
    parameters: parametersIn(url, parameters, tls, []),
  }
}

function hostsOf(url: string, port: number): UrlParts {
  const parts = urlParts(url, port)
  if (parts.endpoints.length === 0) throw invalidUrl(url, 'it names no host')
  return parts
}

function parametersIn(
  url: string,
  given: ReadonlyMap<string, string>,
  tls: boolean,
  besides: readonly string[],
): RedisParameters {
  let parameters: RedisParameters = {}
  const known = Object.keys(PARAMETERS).filter((name) => !OF_SENTINEL.includes(name) || besides.includes(name))
  for (const [name, text] of given) {
    const read = known.includes(name) ? PARAMETERS[name] : undefined
    if (!read) throw unknownParameter(url, name, known)
    if (OF_TLS.includes(name) && !tls) throw invalidUrl(url, `${name} is for rediss://, which is Redis over TLS`)
    parameters = { ...parameters, ...read(url, text) }
  }
  requireBoth(url, parameters)
  if (parameters.sentinelUser !== undefined && parameters.sentinelPasswordFile === undefined)
    throw invalidUrl(url, 'a user of the sentinels takes a password too: sentinel-password-file=/path')
  return parameters
}

/** The same for whoever reads `HOLDFAST_STORE`, in whatever folder; `login` stands in for user and password. */
export function redisUrl(description: AnyRedis, login?: string): string {
  const { endpoints, credentials, tls, database, parameters } = description
  const { maxTtlMs, prefix, allowEviction, waitReplicas, connectTimeoutMs, ca, cert, key } = parameters
  const query = queryText({
    'max-ttl': maxTtlMs === undefined ? undefined : writtenDuration(maxTtlMs),
    prefix,
    'allow-eviction': allowEviction === undefined ? undefined : allowEviction ? 'yes' : 'no',
    'wait-replicas': waitReplicas === undefined ? undefined : String(waitReplicas),
    'connect-timeout': connectTimeoutMs === undefined ? undefined : writtenDuration(connectTimeoutMs),
    'sentinel-user': parameters.sentinelUser,
    'sentinel-password-file': parameters.sentinelPasswordFile,
    ca,
    cert,
    key,
  })
  const isSentinel = description.kind === 'redis-sentinel'
  const where = `${isSentinel ? `/${encodeURIComponent(description.master)}` : ''}${database === 0 ? '' : `/${database}`}`
  const scheme = `redis${tls ? 's' : ''}${description.kind.slice('redis'.length).replace('-', '+')}`
  return `${scheme}://${loginText(credentials, login)}${hostsText(endpoints)}${where}${query}`
}
