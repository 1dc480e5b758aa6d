/** Parses and formats URLs for standalone Redis, Redis Sentinel and Redis Cluster. */

import { isIP } from 'node:net'
import type { Address } from '../util/address.js'
import { forAudience } from '../util/message-style.js'
import {
  type Aliases,
  connectTimeoutIn,
  duration,
  file,
  flag,
  ignored,
  integer,
  mapped,
  nonEmpty,
  type ParameterTable,
  readParameters,
  refused,
  renamed,
  translate,
  writeParameters,
} from './parameters.js'
import { rejectTlsParameters, TLS_PARAMETERS, type TlsParameters, validateTls } from './tls-files.js'
import {
  type Credentials,
  formatCredentials,
  formatHosts,
  formatQuery,
  invalidUrl,
  splitUrl,
  type UrlParts,
} from './url-parts.js'

/** These settings are URL parameters rather than flags, so that nested calls inherit them. */
interface RedisParameters extends TlsParameters {
  readonly maxTtlMs?: number
  readonly connectTimeoutMs?: number
  readonly prefix?: string
  readonly allowEviction?: boolean
  readonly waitReplicas?: number
  readonly trustRestart?: boolean
  readonly serverChecks?: boolean
  readonly hashTag?: boolean
  /** A template that contains `{key}`. */
  readonly plainKey?: string
  readonly family?: number
  readonly socket?: string
  /** The name that every server's certificate must match, instead of its host. */
  readonly serverName?: string
  readonly sentinelUser?: string
  /** An absolute path. */
  readonly sentinelPasswordFile?: string
}

interface BaseDescription {
  readonly endpoints: readonly Address[]
  readonly credentials: Credentials | null
  readonly tls: boolean
  readonly database: number
  readonly parameters: RedisParameters
}

export interface RedisDescription extends BaseDescription {
  /** A standalone server, which has one endpoint or a socket. */
  readonly kind: 'redis'
}

export interface SentinelDescription extends BaseDescription {
  /** The endpoints are Sentinels. The credentials and database apply to the master. */
  readonly kind: 'redis-sentinel'
  readonly master: string
}

export interface ClusterDescription extends BaseDescription {
  /** The endpoints are seed nodes. The database is always 0. */
  readonly kind: 'redis-cluster'
}

export type AnyRedis = RedisDescription | SentinelDescription | ClusterDescription

export const PARAMETERS: ParameterTable<RedisParameters> = {
  maxTtlMs: duration('max-ttl'),
  prefix: nonEmpty('prefix'),
  allowEviction: flag('allow-eviction'),
  waitReplicas: integer('wait-replicas', /^(?:\d|10)$/, 'a whole number from 0 to 10'),
  connectTimeoutMs: duration('connect-timeout'),
  trustRestart: flag('trust-restart'),
  serverChecks: flag('server-checks'),
  hashTag: flag('hash-tag'),
  plainKey: {
    name: 'plain-key',
    parse(url, text) {
      if (text.includes('{key}')) return text
      throw invalidUrl(url, 'plain-key must contain {key}, as in plain-key=locks:{key}')
    },
    format: String,
  },
  family: integer('family', /^[046]$/, '4, 6, or 0 for both'),
  socket: file('socket', 'a Unix socket'),
  sentinelUser: nonEmpty('sentinel-user'),
  sentinelPasswordFile: file('sentinel-password-file', 'a file'),
  ...TLS_PARAMETERS,
  serverName: nonEmpty('tls-server-name'),
}
const DATABASE = integer('database', /^\d{1,6}$/, 'a database number')

/** Expands the value of `plain-key`. Other braces stay, so that `{{key}}` makes a hash tag. */
export const mappingFromTemplate =
  (template: string) =>
  (key: string, namespace: string): string =>
    template.replace(/\{(?:key|namespace)\}/g, (field) => (field === '{key}' ? key : namespace))

const VERIFY = { 'tls-verify': 'yes' }
const NO_VERIFY = { 'tls-verify': 'no' }
const ALIASES: Aliases = {
  // The store manages its own connections and retries.
  ...ignored(`maxRetriesPerRequest enableReadyCheck enableOfflineQueue lazyConnect keepAlive noDelay connectionName
    protocol decode_responses health_check_interval socket_timeout`),
  db: renamed('database'),
  path: renamed('socket'),
  ssl: renamed('tls'),
  ssl_ca_certs: renamed('ca'),
  ssl_cert_reqs: mapped({ required: VERIFY, cert_required: VERIFY, none: NO_VERIFY, cert_none: NO_VERIFY }),
  connectTimeout: connectTimeoutIn('ms'),
  ssl_certfile: refused('rename it to cert'),
  ssl_keyfile: refused('rename it to key'),
  keyPrefix: refused('use prefix, with the same value in every process'),
}

const schemeOf = (kind: AnyRedis['kind'], tls: boolean): string =>
  kind.replace('redis', tls ? 'rediss' : 'redis').replace('-', '+')

/** Parses `redis://user:password@host:6379/0`. */
export function parseRedisUrl(url: string, tls: boolean): RedisDescription {
  const parts = splitUrl(url, 6_379)
  if (parts.endpoints.length > 1)
    throw invalidUrl(
      url,
      `only one host is allowed; for several, use ${schemeOf('redis-sentinel', tls)}://h1,h2/master ` +
        `or ${schemeOf('redis-cluster', tls)}://h1,h2. ` +
        'Three or more independent servers can form a quorum (Redlock): ' +
        forAudience({ library: 'pass an array with one URL for each', cli: 'repeat --store with one URL for each' }),
    )
  if (/^\d{0,6}$/.test(parts.path)) return describe('redis', url, parts, tls, parts.path)
  if (parts.endpoints.length === 0) return parseSocketUrl(url, tls)
  throw invalidUrl(url, `the path must be a database number, as in ${schemeOf('redis', tls)}://host/0`)
}

/** Parses `redis+unix://user:password@/run/redis.sock?db=0`. */
export function parseSocketUrl(url: string, tls = false): RedisDescription {
  const parts = splitUrl(url, 6_379)
  if (parts.endpoints.length > 0 || parts.path === '' || parts.parameters.has('socket'))
    throw invalidUrl(url, 'expected one absolute socket path and no host, as in redis+unix:///run/redis.sock')
  const parameters = new Map(parts.parameters).set('socket', `/${parts.path}`)
  return describe('redis', url, { ...parts, parameters }, tls, '')
}

/** Parses `redis+sentinel://user:password@h1,h2,h3/mymaster/0`. */
export function parseSentinelUrl(url: string, tls: boolean): SentinelDescription {
  const parts = splitUrl(url, 26_379)
  const [, master, database = ''] = /^([^/]+?)(?:\/(\d{0,6}))?$/.exec(parts.path) ?? []
  if (master === undefined)
    throw invalidUrl(
      url,
      'the path must be the master name and an optional database number, ' +
        `as in ${schemeOf('redis-sentinel', tls)}://h1,h2/mymaster/0`,
    )
  return { ...describe('redis-sentinel', url, parts, tls, database), master }
}

/** Parses `redis+cluster://user:password@h1,h2:6380`. */
export function parseClusterUrl(url: string, tls: boolean): ClusterDescription {
  const parts = splitUrl(url, 6_379)
  if (!/^0?$/.test(parts.path))
    throw invalidUrl(url, 'a path is not allowed, because Redis Cluster has only one database')
  const description = describe('redis-cluster', url, parts, tls, '')
  if (description.database !== 0) throw invalidUrl(url, 'Redis Cluster has only database 0; remove the parameter')
  return description
}

function describe<Kind extends AnyRedis['kind']>(
  kind: Kind,
  url: string,
  { endpoints, credentials, parameters: given }: UrlParts,
  hasTlsScheme: boolean,
  pathDatabase: string,
): BaseDescription & { readonly kind: Kind } {
  const query = translate(url, given, ALIASES)
  const parameters = readParameters<RedisParameters>(url, query, PARAMETERS, ['database', 'tls'])
  const tls = flag('tls').parse(url, query.get('tls') ?? String(hasTlsScheme))
  if (hasTlsScheme && !tls) throw invalidUrl(url, 'the scheme enables TLS, but a parameter disables it; remove it')
  if (!tls) rejectTlsParameters(url, query, schemeOf(kind, true))
  validateTls(url, parameters)
  const { socket, sentinelUser, sentinelPasswordFile, serverName } = parameters
  if (serverName !== undefined && !tls)
    throw invalidUrl(url, `tls-server-name requires TLS; use ${schemeOf(kind, true)}://`)
  if (serverName !== undefined && (isIP(serverName) !== 0 || !/^[\w.-]+$/.test(serverName)))
    throw invalidUrl(url, 'tls-server-name must be a host name without a port, not an IP address')
  if (socket && (kind !== 'redis' || tls))
    throw invalidUrl(url, 'a Unix socket cannot be used with TLS, Sentinel or Cluster; specify a host')
  if (!socket && endpoints.length === 0) throw invalidUrl(url, 'missing host')
  if ((sentinelUser || sentinelPasswordFile) && kind !== 'redis-sentinel')
    throw invalidUrl(url, `Sentinel credentials require a ${schemeOf('redis-sentinel', tls)}:// URL`)
  if (sentinelUser && !sentinelPasswordFile)
    throw invalidUrl(url, 'sentinel-user requires sentinel-password-file=/path')
  const database = DATABASE.parse(url, query.get('database') ?? (pathDatabase || '0'))
  if (pathDatabase !== '' && Number(pathDatabase) !== database)
    throw invalidUrl(url, 'the path and a parameter select different databases; remove one')
  return { kind, endpoints, credentials, tls, database, parameters }
}

/** Builds an equivalent URL with absolute file paths. If `mask` is given, it replaces the credentials. */
export function formatRedisUrl(description: AnyRedis, mask?: string): string {
  const { endpoints, credentials, tls, database, parameters } = description
  const query = formatQuery(writeParameters(parameters, PARAMETERS))
  const master = description.kind === 'redis-sentinel' ? `/${encodeURIComponent(description.master)}` : ''
  const path = database === 0 ? master : `${master}/${database}`
  const scheme = schemeOf(description.kind, tls)
  return `${scheme}://${formatCredentials(credentials, mask)}${formatHosts(endpoints)}${path}${query}`
}
