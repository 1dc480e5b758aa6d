/** Parses and formats URLs for standalone Redis, Redis Sentinel and Redis Cluster. */

import type { Address } from '../util/address.js'
import { formatExactDuration, parseDuration } from './duration.js'
import { parseFileParameter, TLS_FILES, type TlsFiles, validateClientCertificate } from './tls-files.js'
import {
  type Credentials,
  formatCredentials,
  formatHosts,
  formatQuery,
  invalidUrl,
  splitUrl,
  type UrlParts,
  unknownParameter,
} from './url-parts.js'

/** These settings are URL parameters rather than flags, so that nested calls inherit them. */
interface RedisParameters extends TlsFiles {
  readonly maxTtlMs?: number
  readonly connectTimeoutMs?: number
  readonly prefix?: string
  readonly allowEviction?: boolean
  readonly waitReplicas?: number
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
  /** A standalone server, which has exactly one endpoint. */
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

type ParameterParser = (url: string, text: string) => RedisParameters

const PARAMETERS: Record<string, ParameterParser> = {
  'max-ttl': (_, text) => ({ maxTtlMs: parseDuration('max-ttl in the store URL', text) }),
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
    connectTimeoutMs: parseDuration('connect-timeout in the store URL', text),
  }),
  'sentinel-user': (url, sentinelUser) => {
    if (sentinelUser === '') throw invalidUrl(url, 'sentinel-user must not be empty')
    return { sentinelUser }
  },
  'sentinel-password-file': (url, path) => ({
    sentinelPasswordFile: parseFileParameter(url, 'sentinel-password-file', path, 'a file'),
  }),
  ...TLS_FILES,
}
const TLS_PARAMETERS = Object.keys(TLS_FILES)
const SENTINEL_PARAMETERS = ['sentinel-user', 'sentinel-password-file']

/** Parses `redis://user:password@host:6379/0`. */
export function parseRedisUrl(url: string, tls: boolean): RedisDescription {
  const { endpoints, credentials, path, parameters } = splitRedisUrl(url, 6_379)
  if (endpoints.length > 1)
    throw invalidUrl(
      url,
      'only one host is allowed; for several, use redis+sentinel://h1,h2/master or redis+cluster://h1,h2',
    )
  if (!/^\d{0,6}$/.test(path)) throw invalidUrl(url, 'the path must be a database number, as in redis://host/0')
  return {
    kind: 'redis',
    endpoints,
    credentials,
    tls,
    database: Number(path),
    parameters: parseParameters(url, parameters, tls, []),
  }
}

/** Parses `redis+sentinel://user:password@h1,h2,h3/mymaster/0`. */
export function parseSentinelUrl(url: string, tls: boolean): SentinelDescription {
  const { endpoints, credentials, path, parameters } = splitRedisUrl(url, 26_379)
  const [, master, database] = /^([^/]+?)(?:\/(\d{0,6}))?$/.exec(path) ?? []
  if (master === undefined)
    throw invalidUrl(
      url,
      'the path must be the master name and an optional database number, as in redis+sentinel://h1,h2/mymaster/0',
    )
  return {
    kind: 'redis-sentinel',
    endpoints,
    credentials,
    tls,
    master,
    database: Number(database ?? 0),
    parameters: parseParameters(url, parameters, tls, SENTINEL_PARAMETERS),
  }
}

/** Parses `redis+cluster://user:password@h1,h2:6380`. */
export function parseClusterUrl(url: string, tls: boolean): ClusterDescription {
  const { endpoints, credentials, path, parameters } = splitRedisUrl(url, 6_379)
  if (path !== '') throw invalidUrl(url, 'a path is not allowed, because Redis Cluster has only one database')
  return {
    kind: 'redis-cluster',
    endpoints,
    credentials,
    tls,
    database: 0,
    parameters: parseParameters(url, parameters, tls, []),
  }
}

function splitRedisUrl(url: string, port: number): UrlParts {
  const parts = splitUrl(url, port)
  if (parts.endpoints.length === 0) throw invalidUrl(url, 'missing host')
  return parts
}

function parseParameters(
  url: string,
  given: ReadonlyMap<string, string>,
  tls: boolean,
  extraNames: readonly string[],
): RedisParameters {
  let parameters: RedisParameters = {}
  const known = Object.keys(PARAMETERS).filter(
    (name) => !SENTINEL_PARAMETERS.includes(name) || extraNames.includes(name),
  )
  for (const [name, text] of given) {
    const read = known.includes(name) ? PARAMETERS[name] : undefined
    if (!read) throw unknownParameter(url, name, known)
    if (TLS_PARAMETERS.includes(name) && !tls) throw invalidUrl(url, `${name} requires TLS; use rediss://`)
    parameters = { ...parameters, ...read(url, text) }
  }
  validateClientCertificate(url, parameters)
  if (parameters.sentinelUser !== undefined && parameters.sentinelPasswordFile === undefined)
    throw invalidUrl(url, 'sentinel-user requires sentinel-password-file=/path')
  return parameters
}

/** Builds an equivalent URL with absolute file paths. If `mask` is given, it replaces the credentials. */
export function formatRedisUrl(description: AnyRedis, mask?: string): string {
  const { endpoints, credentials, tls, database, parameters } = description
  const { maxTtlMs, prefix, allowEviction, waitReplicas, connectTimeoutMs, ca, cert, key } = parameters
  const query = formatQuery({
    'max-ttl': maxTtlMs === undefined ? undefined : formatExactDuration(maxTtlMs),
    prefix,
    'allow-eviction': allowEviction === undefined ? undefined : allowEviction ? 'yes' : 'no',
    'wait-replicas': waitReplicas === undefined ? undefined : String(waitReplicas),
    'connect-timeout': connectTimeoutMs === undefined ? undefined : formatExactDuration(connectTimeoutMs),
    'sentinel-user': parameters.sentinelUser,
    'sentinel-password-file': parameters.sentinelPasswordFile,
    ca,
    cert,
    key,
  })
  const master = description.kind === 'redis-sentinel' ? `/${encodeURIComponent(description.master)}` : ''
  const path = database === 0 ? master : `${master}/${database}`
  const scheme = `redis${tls ? 's' : ''}${description.kind.slice('redis'.length).replace('-', '+')}`
  return `${scheme}://${formatCredentials(credentials, mask)}${formatHosts(endpoints)}${path}${query}`
}
