import type { Store } from '../../store.js'
import { has, optionOf, type Parsed } from '../parser/args.js'
import { asUsage } from '../exit.js'
import { usageError } from '../exit.js'
import { redactUrl } from '../output/redact.js'
import { shellLine } from '../output/shell.js'
import { type EtcdDescription, etcdOptions, etcdUrl } from './etcd.js'
import { type MysqlDescription, mysqlUrl } from './mysql.js'
import { type PostgresDescription, postgresUrl } from './postgres.js'
import { ALLOW_FEWER, type Openable, requireQuorum } from './quorum.js'
import { type AnyRedis, redisUrl } from './redis.js'
import { defaultLeaseFile } from './state-folder.js'
import { describeStore, parseStoreUrl, sqliteUrl } from './store-url.js'
import { type ZookeeperDescription, zookeeperOptions, zookeeperUrl } from './zookeeper.js'

/** The store that was asked for, not opened yet. */
export interface Target {
  /** One, or the members of a quorum. */
  readonly members: readonly Openable[]
  /** For people, without passwords. */
  readonly place: string
  /** For `HOLDFAST_STORE` of a command that runs under a lease: with its passwords, so never for people. */
  readonly url: string
  readonly namespace: string | undefined
  /** What somebody must add to a command so that it asks the same store, redacted. */
  readonly again: readonly string[]
}

/** `--store`, several for a quorum; else `HOLDFAST_STORE`; else a file in the user's state directory. */
export function targetOf(parsed: Parsed): Target {
  const given = parsed.options.get('store') ?? []
  const words = given.length > 0 ? given : inherited()
  const allowsFewer = has(parsed, 'allow-fewer')
  const urls = given.length > 0 ? given : words.filter((word) => word !== ALLOW_FEWER)
  const members = urls.length === 0 ? [defaultFile()] : urls.map((url) => openable(url, given.length > 0))
  if (members.length > 1) requireQuorum(members, allowsFewer || urls.length < words.length)
  const namespace = optionOf(parsed, 'namespace')
  const again = [
    ...given.flatMap((url, index) => ['--store', shownUrl(members[index] as Openable, url)]),
    ...(allowsFewer ? [ALLOW_FEWER] : []),
    ...(namespace === undefined ? [] : ['--namespace', namespace]),
  ]
  const places = members.map(describeStore)
  const place = places.length === 1 ? `${places[0]}` : `the quorum of ${places.join(', ')}`
  const nested = members.map((each) => urlOf(each))
  if (members.length === 2) nested.push(ALLOW_FEWER)
  return { members, place, url: nested.join(' '), namespace, again }
}

const defaultFile = (): Openable => ({ kind: 'sqlite', path: defaultLeaseFile() })

function openable(url: string, isGiven: boolean): Openable {
  const description = parseStoreUrl(url)
  if (description.kind === 'refuse') {
    throw usageError(
      isGiven
        ? '--store refuse: names no store: it is what run --no-inherit-store tells its command; give --store sqlite:path'
        : 'HOLDFAST_STORE is refuse: (set by run --no-inherit-store), so nothing says which store to ask; give --store URL',
    )
  }
  return description
}

/** Without a password for people, who get a file as it was given. No parameter is secret, and each is needed to ask the same store again. */
const shownUrl = (description: Openable, given: string): string =>
  description.kind === 'sqlite' ? redactUrl(given) : urlOf(description, '***')

function urlOf(description: Openable, login?: string): string {
  if (description.kind === 'sqlite') return sqliteUrl(description.path)
  if (description.kind === 'mysql') return mysqlUrl(description, login)
  if (description.kind === 'etcd') return etcdUrl(description, login)
  if (description.kind === 'zookeeper') return zookeeperUrl(description, login)
  return description.kind === 'postgres' ? postgresUrl(description, login) : redisUrl(description, login)
}

/** A variable that is set but names nothing is a mistake of whoever set it: silently asking another store would hide it. */
function inherited(): readonly string[] {
  const text = process.env.HOLDFAST_STORE
  if (text === undefined) return []
  const words = text.split(/\s+/).filter((word) => word !== '')
  if (words.some((word) => word !== ALLOW_FEWER)) return words
  throw usageError(
    `HOLDFAST_STORE is set but ${text === '' ? 'empty' : text.trim() === '' ? 'blank' : 'names none'}; set it to a store URL, or unset it to use the private file`,
  )
}

/** Drivers are loaded here, and only those that are used. */
export async function openStore({ members }: Target, options: OpenOptions = {}): Promise<Store> {
  const stores = await Promise.all(members.map((member) => openOne(member, options)))
  const [only] = stores
  if (only && stores.length === 1) return only
  const { quorumStore } = await import('../../stores/quorum.js')
  return asUsage(() => quorumStore(stores, { allowFewer: true }))
}

async function openOne(member: Openable, options: OpenOptions): Promise<Store> {
  if (member.kind === 'postgres') return openPostgres(member, options)
  if (member.kind === 'mysql') return openMysql(member, options)
  if (member.kind === 'etcd') return openEtcd(member, options)
  if (member.kind === 'zookeeper') return openZookeeper(member, options)
  if (member.kind !== 'sqlite') return openRedis(member, options)
  if (options.trustRestart) {
    throw usageError(
      '--trust-restart is for servers: a lease file is still there after a restart, and nothing waits; leave it out',
    )
  }
  const { sqliteStore } = await import('../../stores/sqlite.js')
  return sqliteStore({ path: member.path })
}

interface OpenOptions {
  readonly trustRestart?: boolean
}

async function openEtcd(description: EtcdDescription, { trustRestart }: OpenOptions): Promise<Store> {
  if (trustRestart)
    throw usageError('--trust-restart is for servers that forget: etcd knows its leases after a restart; leave it out')
  const { etcdStore } = await import('../../stores/etcd.js')
  return asUsage(() => etcdStore(etcdOptions(description)))
}

async function openPostgres(description: PostgresDescription, { trustRestart = false }: OpenOptions): Promise<Store> {
  const { postgresConnect } = await import('./postgres-client.js')
  const { postgresStore } = await import('../../stores/postgres.js')
  const connect = postgresConnect(description)
  return asUsage(() =>
    postgresStore(connect, { ...description.parameters, location: describeStore(description), trustRestart }),
  )
}

async function openMysql(description: MysqlDescription, { trustRestart = false }: OpenOptions): Promise<Store> {
  const { mysqlConnect } = await import('./mysql-client.js')
  const { mysqlStore } = await import('../../stores/mysql.js')
  const connect = mysqlConnect(description)
  return asUsage(() =>
    mysqlStore(connect, { ...description.parameters, location: describeStore(description), trustRestart }),
  )
}

async function openZookeeper(description: ZookeeperDescription, { trustRestart }: OpenOptions): Promise<Store> {
  if (trustRestart)
    throw usageError(
      '--trust-restart is for servers that forget: ZooKeeper keeps its leases when it restarts; leave it out',
    )
  const { zookeeperStore } = await import('../../stores/zookeeper.js')
  const options = zookeeperOptions(description)
  return asUsage(() => zookeeperStore(options))
}

async function openRedis(description: AnyRedis, { trustRestart = false }: OpenOptions): Promise<Store> {
  const { redisClient } = await import('./redis-client.js')
  const { redisStore } = await import('../../stores/redis.js')
  const { maxTtlMs, prefix, allowEviction, waitReplicas, connectTimeoutMs } = description.parameters
  const given = {
    ...(maxTtlMs !== undefined && { maxTtlMs }),
    ...(prefix !== undefined && { prefix }),
    ...(allowEviction !== undefined && { allowEviction }),
    ...(waitReplicas !== undefined && { waitReplicas }),
    ...(connectTimeoutMs !== undefined && { connectTimeoutMs }),
    trustRestart,
  }
  const client = redisClient(description)
  return asUsage(() => redisStore(client, given))
}

/** Whether it is a file, which is one of this host. */
export const isFile = ({ members }: Target): boolean => members[0]?.kind === 'sqlite'

/** The way out where the store allows no lease so long: a clause for the end of a message. */
export function longerTtl(target: Target): string {
  const kind = target.members[0]?.kind
  if (isFile(target) || kind === 'etcd') return ''
  if (kind === 'zookeeper')
    return '; for longer ones end the URL of the store in ?max-ttl=30s, say: so long does a key stay taken when the host of its holder dies'
  const [which, servers, each] =
    target.members.length === 1
      ? ['the URL of the store', 'this server', 'it']
      : ['the URL of each store', 'these servers', 'each']
  return `; for longer ones end ${which} in ?max-ttl=5m, say, for everybody who uses ${servers}: so long does ${each} grant nothing after a restart`
}

/** A command line for a person to type next. */
export const suggest = (target: Target, command: string, key: string, ...more: string[]): string =>
  shellLine(['holdfast', command, ...target.again, ...more, ...(key.startsWith('-') ? ['--'] : []), key])

/** How a person gets the key from its holder. MySQL has no way to ask. */
export function askBack(target: Target, key: string): string {
  const deaf = target.members.filter(({ kind }) => kind === 'mysql').length
  return deaf > (target.members.length - 1) / 2
    ? `free it at your risk: ${suggest(target, 'revoke', key, '--force')}`
    : `ask for it back: ${suggest(target, 'revoke', key)}`
}
