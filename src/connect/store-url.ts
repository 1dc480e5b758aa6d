/** The table of store adapters, and URL parsing by scheme. */

import { nearest } from '../util/nearest.js'
import type { StoreAdapter } from './adapter.js'
import { type EtcdDescription, etcdAdapter } from './etcd.js'
import { InputError } from './input-error.js'
import { type MysqlDescription, mysqlAdapter } from './mysql.js'
import { type PostgresDescription, postgresAdapter } from './postgres.js'
import { redactUrl } from './redact.js'
import { redisAdapter } from './redis.js'
import type { AnyRedis } from './redis-url.js'
import { type SqliteDescription, sqliteAdapter } from './sqlite.js'
import { invalidUrl } from './url-parts.js'
import { type ZookeeperDescription, zookeeperAdapter } from './zookeeper.js'

/** Everything needed to open a store. */
export type StoreDescription =
  | SqliteDescription
  | AnyRedis
  | PostgresDescription
  | MysqlDescription
  | EtcdDescription
  | ZookeeperDescription

/** `run --no-inherit-store` passes the URL `refuse:` to its command, so that a nested call must specify a store. */
export type ParsedStoreUrl = StoreDescription | { readonly kind: 'refuse' }

const ADAPTERS: Record<StoreDescription['kind'], StoreAdapter<StoreDescription>> = {
  sqlite: sqliteAdapter,
  redis: redisAdapter,
  'redis-sentinel': redisAdapter,
  'redis-cluster': redisAdapter,
  postgres: postgresAdapter,
  mysql: mysqlAdapter,
  etcd: etcdAdapter,
  zookeeper: zookeeperAdapter,
}

const PARSERS = new Map(Object.values(ADAPTERS).flatMap(({ schemes }) => Object.entries(schemes)))

export const KNOWN_SCHEMES = [...PARSERS.keys()]

export const adapterFor = ({ kind }: StoreDescription): StoreAdapter<StoreDescription> => ADAPTERS[kind]

/** @throws InputError if the URL is invalid. The message never contains the password. */
export function parseStoreUrl(url: string): ParsedStoreUrl {
  const scheme = /^([a-z][a-z0-9+.-]*):/i.exec(url)?.[1]?.toLowerCase()
  const valid = `valid schemes: ${KNOWN_SCHEMES.join(', ')}`
  if (scheme === undefined) {
    throw new InputError(`store ${JSON.stringify(redactUrl(url))} is not a URL; for a file, use sqlite:path (${valid})`)
  }
  const parse = scheme === 'refuse' ? (): ParsedStoreUrl => ({ kind: 'refuse' }) : PARSERS.get(scheme)
  if (!parse) {
    const match = nearest(scheme, KNOWN_SCHEMES)
    throw new InputError(`unknown store URL scheme "${scheme}"${match ? `; did you mean ${match}?` : ''} (${valid})`)
  }
  if ((url.match(/:\/\//g) ?? []).length > 1) {
    throw invalidUrl(url, 'found several URLs; repeat --store, or separate them with spaces in HOLDFAST_STORE')
  }
  return parse(url)
}
