/** The table of store adapters, and URL parsing by scheme. */

import { forAudience } from '../util/message-style.js'
import { nearest } from '../util/nearest.js'
import { quoteInput, shorten } from '../util/redact.js'
import { hasStrayParameter, STRAY_PARAMETER_ADVICE } from '../util/stray-parameter.js'
import type { StoreAdapter } from './adapter.js'
import { type DynamodbDescription, dynamodbAdapter } from './dynamodb.js'
import { type EtcdDescription, etcdAdapter } from './etcd.js'
import { InputError } from './input-error.js'
import { type KubernetesDescription, kubernetesAdapter } from './kubernetes.js'
import { type MongodbDescription, mongodbAdapter } from './mongodb.js'
import { mysqlAdapter } from './mysql.js'
import type { MysqlDescription } from './mysql-url.js'
import type { Parameter } from './parameters.js'
import { unquote } from './pasted.js'
import { postgresAdapter } from './postgres.js'
import type { PostgresDescription } from './postgres-url.js'
import { redisAdapter } from './redis.js'
import type { AnyRedis } from './redis-url.js'
import { type SqliteDescription, sqliteAdapter } from './sqlite.js'
import { invalidUrl, UNEXPANDED } from './url-parts.js'
import { type ZookeeperDescription, zookeeperAdapter } from './zookeeper.js'

/** Everything needed to open a store. */
export type StoreDescription =
  | SqliteDescription
  | AnyRedis
  | PostgresDescription
  | MysqlDescription
  | EtcdDescription
  | ZookeeperDescription
  | KubernetesDescription
  | MongodbDescription
  | DynamodbDescription

/** `run --no-inherit-store` passes the URL `refuse:` to its command, so that a nested call must specify a store. */
export type ParsedStoreUrl = StoreDescription | { readonly kind: 'refuse' }

export const ADAPTERS: Record<StoreDescription['kind'], StoreAdapter<StoreDescription>> = {
  sqlite: sqliteAdapter,
  redis: redisAdapter,
  'redis-sentinel': redisAdapter,
  'redis-cluster': redisAdapter,
  postgres: postgresAdapter,
  mysql: mysqlAdapter,
  etcd: etcdAdapter,
  zookeeper: zookeeperAdapter,
  kubernetes: kubernetesAdapter,
  mongodb: mongodbAdapter,
  dynamodb: dynamodbAdapter,
}

const adapters = [...new Set(Object.values(ADAPTERS))]
const PARSERS = new Map(adapters.flatMap(({ schemes }) => Object.entries(schemes)))

export const KNOWN_SCHEMES = [...PARSERS.keys()]

export const adapterFor = ({ kind }: StoreDescription): StoreAdapter<StoreDescription> => ADAPTERS[kind]

/** Returns the URL parameter that sets a store option. */
export const parameterFor = (option: string): Parameter<unknown> | undefined =>
  adapters.find(({ parameters = {} }) => Object.hasOwn(parameters, option))?.parameters?.[option]

const ENDS_WITH_PREFIX = /^[a-z].*[?&]prefix=(?:(?!\?prefix=)[^&])*$/i

/** In these URLs a trailing space is part of a name that decides which processes exclude each other. */
export const endsWithName = (url: string): boolean =>
  ENDS_WITH_PREFIX.test(url) || adapters.some((adapter) => adapter.endsWithName?.test(url))

/** Removes surrounding whitespace and one pair of quotes. */
export const unwrapUrl = (text: string): string =>
  endsWithName(text) && !/\p{Cc}/u.test(text) ? text : unquote(text.trim())

/** Leaves room for the access tokens that cloud services use as passwords, which have a few thousand characters. */
const MAX_URL_LENGTH = 65_536

/** @throws InputError if the URL is invalid. The message never contains the password. */
export function parseStoreUrl(text: string): ParsedStoreUrl {
  if (text.length > MAX_URL_LENGTH)
    throw new InputError(`the store URL has ${text.length} characters, but the limit is ${MAX_URL_LENGTH}`)
  const url = unwrapUrl(text)
  if (url === '') throw new InputError('the store is not a URL: it is empty, so check that its variable is set')
  if (!url.isWellFormed()) throw new InputError('the store URL is not well-formed Unicode; percent-encode it as UTF-8')
  if (/^["'`\u201c\u2018]/.test(url))
    throw new InputError('the store URL has unmatched or typographic quotes; remove them')
  if (/^(?:export )?[A-Z_]+=/.test(url))
    throw new InputError('the store URL begins with a variable assignment; pass only the part after the first =')
  const scheme = /^([a-z][a-z0-9+.-]*):/i.exec(url)?.[1]?.toLowerCase()
  const valid = `valid schemes: ${KNOWN_SCHEMES.join(', ')}`
  if (scheme === undefined) {
    // The text is not shown, because a password could be anywhere in it.
    throw new InputError(`the store is not a URL: ${adviceOnOtherText(url)} (${valid})`)
  }
  if (scheme === 'refuse') return { kind: 'refuse' }
  const parse = PARSERS.get(scheme)
  const advice = adapters
    .flatMap(({ mistakes = [] }) => mistakes.flatMap(([pattern, remedy]) => (pattern.test(url) ? remedy : [])))
    .join(', and ')
  if (!parse) {
    const remedy = advice ? `; ${advice}` : schemeAdvice(shorten(scheme), url)
    throw new InputError(`unknown store URL scheme ${quoteInput(scheme)}${remedy} (${valid})`)
  }
  if (advice) throw invalidUrl(url, advice)
  if ((url.match(/(?<![?&]endpoint=https?):\/\//gi) ?? []).length > 1)
    throw invalidUrl(url, `found several URLs; ${listAdvice()}`)
  try {
    return parse(url)
  } catch (error) {
    if (hasStrayParameter(url)) throw invalidUrl(url, STRAY_PARAMETER_ADVICE)
    throw url.endsWith(',') ? invalidUrl(url, `remove the trailing comma; for several URLs, ${listAdvice()}`) : error
  }
}

const listAdvice = (): string =>
  forAudience({ cli: 'repeat --store, or separate them with spaces in HOLDFAST_STORE', library: 'pass an array' })

const ADDRESS = /^[\w.-]+:\d+(?:[,/]|$)/
const AS_URL = 'write the address as scheme://user:password@host:port, and use rediss or etcds if that server needs TLS'

/** A lease file would not exclude other hosts, so it is not suggested for text that names a server. */
function adviceOnOtherText(text: string): string {
  if (text.startsWith('$')) return UNEXPANDED
  if (/^[\w-]+ .*:\/\//.test(text))
    return `pass only the URL, without the command${/ --tls\b/.test(text) ? ', and write rediss:// for --tls' : ''}`
  if (/(?:^|[ ;])(?:host|server|dbname|database)=/i.test(text))
    return 'write the settings as scheme://user:password@host:port/database, and those for TLS as parameters'
  if (ADDRESS.test(text) || /^\/\/[^/]*[:@]|^\d+(?:\.\d+){3}$/.test(text))
    return `it must begin with a scheme; ${AS_URL}`
  if (text.endsWith('.sock'))
    return "it must begin with a scheme; for Redis's socket, put redis+unix:// before the path"
  return 'it must begin with a scheme; for a file, use sqlite:path'
}

function schemeAdvice(scheme: string, url: string): string {
  if (ADDRESS.test(url)) return `; ${AS_URL}`
  if (/^jdbc:sqlite:/i.test(url)) return '; remove jdbc:'
  if (/^(?:jdbc:)?(?:mssql|sqlserver|oracle|libsql)\b/i.test(url))
    return '; holdfast has no store for that database, so choose another'
  if (scheme === 'jdbc') return '; remove jdbc:, and put user:password@ before the host'
  // The nearest scheme would be the one without TLS.
  const plain = /^(.+)[+-](?:tls|ssl|https)$/.exec(scheme)?.[1]
  if (plain && PARSERS.has(`${plain}s`)) return `; did you mean ${plain}s?`
  if (plain && PARSERS.has(plain)) return `; write ${plain}, and enable TLS with a parameter`
  const match =
    nearest(scheme.replace('valkey', 'redis'), KNOWN_SCHEMES) ?? nearest(scheme.replace(/\+.*/, ''), KNOWN_SCHEMES)
  return match ? `; did you mean ${match}?` : ''
}
