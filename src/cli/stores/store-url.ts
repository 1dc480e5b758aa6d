import { resolve } from 'node:path'
import { formatAddress } from '../../util/address.js'
import { usageError } from '../exit.js'
import { nearest } from '../parser/nearest.js'
import { redactUrl } from '../output/redact.js'
import { type EtcdDescription, readEtcd } from './etcd.js'
import { type MysqlDescription, readMysql } from './mysql.js'
import { type PostgresDescription, postgresHost, readPostgres } from './postgres.js'
import { type AnyRedis, readCluster, readRedis, readSentinel } from './redis.js'
import { homeFolder } from './state-folder.js'
import { decode, invalidUrl } from './url-parts.js'
import { readZookeeper, type ZookeeperDescription } from './zookeeper.js'

export { redactUrl } from '../output/redact.js'

/** What a store URL says, typed: everything that opening the store needs. */
export type StoreDescription =
  | { readonly kind: 'sqlite'; readonly path: string }
  | AnyRedis
  | PostgresDescription
  | MysqlDescription
  | EtcdDescription
  | ZookeeperDescription
  /** Set by `run --no-inherit-store`: a nested call must name its own store. */
  | { readonly kind: 'refuse' }

type Reader = (url: string) => StoreDescription

const READERS: Record<string, Reader> = {
  sqlite: readSqlite,
  redis: (url) => readRedis(url, false),
  rediss: (url) => readRedis(url, true),
  'redis+sentinel': (url) => readSentinel(url, false),
  'rediss+sentinel': (url) => readSentinel(url, true),
  'redis+cluster': (url) => readCluster(url, false),
  'rediss+cluster': (url) => readCluster(url, true),
  postgres: readPostgres,
  postgresql: readPostgres,
  mysql: readMysql,
  mariadb: readMysql,
  etcd: (url) => readEtcd(url, false),
  etcds: (url) => readEtcd(url, true),
  zookeeper: readZookeeper,
  refuse: () => ({ kind: 'refuse' }),
}

export const KNOWN_SCHEMES = Object.keys(READERS).filter((scheme) => scheme !== 'refuse')

/** @throws CliError (exit 64) that says what is wrong, without the URL's password. */
export function parseStoreUrl(url: string): StoreDescription {
  const scheme = /^([a-z][a-z0-9+.-]*):/i.exec(url)?.[1]?.toLowerCase()
  const known = KNOWN_SCHEMES.map((each) => `${each}:`).join(' ')
  if (scheme === undefined) {
    throw usageError(
      `store ${JSON.stringify(redactUrl(url))} is no URL: it begins with one of ${known} (a file: sqlite:path)`,
    )
  }
  const reader = Object.hasOwn(READERS, scheme) ? READERS[scheme] : undefined
  if (!reader) {
    const near = nearest(scheme, KNOWN_SCHEMES)
    throw usageError(`no store has the scheme ${scheme}:${near ? `; did you mean ${near}:?` : ''} (known: ${known})`)
  }
  if ((url.match(/:\/\//g) ?? []).length > 1)
    throw invalidUrl(
      url,
      'these are several stores: give --store for each, or put spaces between them in HOLDFAST_STORE',
    )
  return reader(url)
}

/** `sqlite:relative/path`, `sqlite:/path`, `sqlite:///path`, `sqlite:~/path`. */
function readSqlite(url: string): StoreDescription {
  const text = url.slice('sqlite:'.length)
  if (text.startsWith('//') && !text.startsWith('///')) {
    throw invalidUrl(url, 'a file has no host: write sqlite:relative/path or sqlite:/absolute/path')
  }
  if (text.includes('?')) throw invalidUrl(url, 'sqlite: takes no parameters (write a ? in a path as %3F)')
  const path = decode(url, text.replace(/^\/{3}/, '/'))
  if (path === '') throw invalidUrl(url, 'name the file: sqlite:path')
  if (path.startsWith(':memory')) throw invalidUrl(url, 'other processes cannot see a database in memory; name a file')
  return { kind: 'sqlite', path: path.startsWith('~/') ? resolve(homeFolder(), path.slice(2)) : resolve(path) }
}

/** The URL of a file that every reader of `HOLDFAST_STORE` understands, in whatever folder it runs. */
export const sqliteUrl = (path: string): string =>
  `sqlite:${path.replace(/[\s%?\p{Cc}]/gu, (character) => encodeURIComponent(character))}`

/** Where it is, for people. */
export function describeStore(store: StoreDescription): string {
  if (store.kind === 'sqlite') return store.path
  if (store.kind === 'refuse') return 'refuse:'
  const hosts = store.endpoints.map(formatAddress)
  const at = `at ${hosts.join(',') || 'its default address'}`
  if (store.kind === 'redis-cluster') return `redis cluster ${at}`
  if (store.kind === 'mysql')
    return `mysql at ${hosts[0] ?? store.way.socket}${store.database && `, database ${store.database}`}`
  if (store.kind === 'postgres')
    return `postgres ${hosts.length > 0 ? at : `at ${postgresHost(store)}`}${store.database && `, database ${store.database}`}`
  if (store.kind === 'etcd' || store.kind === 'zookeeper') return `${store.kind} ${at}`
  const database = store.database !== 0 ? `, database ${store.database}` : ''
  if (store.kind === 'redis') return `redis ${at}${database}`
  return `redis sentinel ${at}, master ${JSON.stringify(store.master)}${database}`
}
