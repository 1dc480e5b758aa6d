/** Servers that can be filled quickly, in the stored formats, with leases `order-N` and histories of jobs `hook-N`. */
import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { DatabaseSync } from 'node:sqlite'
import { MongoClient } from 'mongodb'
import { connect } from '../../../src/connect/index.js'
import { createLeases } from '../../../src/index.js'
import { historyRecord } from '../../../src/jobs/history/format.js'
import { encode } from '../../../src/stores/cas/entry.js'
import { toLease } from '../../../src/stores/kubernetes/lease.js'
import { memoryStore } from '../../../src/stores/memory.js'
import { keyHash, sha256 } from '../../../src/stores/shared/key-hash.js'
import { createPersistent } from '../../../src/stores/zookeeper/client/messages.js'
import { keyPath, recordPath, recordsPath } from '../../../src/stores/zookeeper/keys.js'
import { rawClient } from '../zookeeper/raw.js'
import { dynamodbServer } from './dynamodb.js'
import { etcdCluster } from './etcd.js'
import { kubernetesServer } from './kubernetes.js'
import { mariadbServer } from './mariadb.js'
import { mongodbServer } from './mongodb.js'
import { postgresServer } from './postgres.js'
import { redisServer } from './redis.js'
import { zookeeperServer } from './zookeeper.js'

export interface BulkServer {
  readonly urls: readonly string[]
  /** Adds a lease for each number from `from` up to, but not including, `to`. Absent for session locks. */
  addLeases?(from: number, to: number): Promise<unknown>
  addHistories(from: number, to: number): Promise<unknown>
  end(): Promise<unknown>
}

const DAY_MS = 86_400_000
const TRUST = 'trust-restart=yes'
const SUFFIX = historyRecord('').name
const keyOf = (name: string) => ({ namespace: 'default', name })
const leaseKey = (n: number) => keyOf(`order-${n}`)
const historyKey = (n: number) => keyOf(`hook-${n}${SUFFIX}`)

/** The history that `once()` leaves, before and after the job's number. */
const [HEAD, TAIL] = await (async () => {
  const store = memoryStore()
  await using leases = createLeases(store)
  await leases.once('hook-0', { slot: 'delivery' }, () => {})
  const [value] = await store.peekRecord(historyKey(0), { signal: new AbortController().signal })
  return value.split(/(?<="key":"hook-)0/)
})()
const historyOf = (n: number) => HEAD + n + TAIL

/** Returns a function that passes a range of numbers to `write`, `size` at a time. */
const inChunks = (size: number, write: (numbers: number[]) => unknown) => async (from: number, to: number) => {
  for (let at = from; at < to; at += size)
    await write(Array.from({ length: Math.min(size, to - at) }, (_, i) => at + i))
}

async function createTables(url: string): Promise<void> {
  await using leases = await connect(url, { waitForStore: true, callTimeoutMs: 5_000, onWarning() {} })
  await leases.once('setup', { slot: 'setup', waitMs: 30_000 }, () => {})
}

async function redis(count: number): Promise<BulkServer> {
  const servers = await Promise.all(Array.from({ length: count }, () => redisServer()))
  const add = (key: string, value: string, ...args: string[]) =>
    inChunks(50_000, (numbers) => {
      const script = `for n = ARGV[1], ARGV[2] do redis.call('SET', ${key}, ${value}, 'PX', ${DAY_MS}) end`
      return Promise.all(servers.map((server) => server.send('EVAL', script, 0, numbers[0], numbers.at(-1), ...args)))
    })
  return {
    urls: servers.map(({ port }) => `redis://127.0.0.1:${port}?${TRUST}`),
    addLeases: add("'holdfast:lease:default:order-' .. n", `'hf1 owner 1 h ${Date.now()}000 =bulk'`),
    addHistories: add(
      `'holdfast:record:default:hook-' .. n .. '${SUFFIX}'`,
      'ARGV[3] .. n .. ARGV[4]',
      `hr1 =${HEAD}`,
      TAIL,
    ),
    end: () => Promise.all(servers.map((server) => server.end())),
  }
}

async function postgres(isTable: boolean): Promise<BulkServer> {
  const server = await postgresServer()
  const url = `${server.url()}?${isTable ? 'locks=table' : `locks=session&${TRUST}`}`
  await createTables(url)
  const insert = (table: string, name: string, columns: string) => (from: number, to: number) =>
    server.sql(`insert into holdfast.${table} select sha256(('7:default' || ${name})::bytea), ${columns},
      now() + interval '1 day' from generate_series(${from}, ${to - 1}) n`)
  const lease = "'default', ('order-' || n)::bytea, 'owner', 'bulk', 1, false, now()"
  return {
    urls: [url],
    ...(isTable && { addLeases: insert('leases', "'order-' || n", lease) }),
    addHistories: insert('lease_records', `'hook-' || n || '${SUFFIX}'`, `('${HEAD}' || n || '${TAIL}')::bytea`),
    end: () => server.end(),
  }
}

async function mysql(isTable: boolean): Promise<BulkServer> {
  const server = await mariadbServer()
  const url = `mysql://root@127.0.0.1:${server.port}/test?${isTable ? 'locks=table' : `locks=session&${TRUST}`}`
  await createTables(url)
  const insert = (table: string, name: string, columns: string) => (from: number, to: number) =>
    server.sql(`INSERT INTO test.${table} SELECT UNHEX(SHA2(CONCAT('7:default', ${name}), 256)), ${columns},
      ${(Date.now() + DAY_MS) * 1_000} FROM test.seq_${from}_to_${to - 1} ORDER BY 1`)
  const lease = `'default', CONCAT('order-', seq), 'version', 1, 'owner', 'bulk', 1, 0, ${Date.now() * 1_000}`
  return {
    urls: [url],
    ...(isTable && { addLeases: insert('holdfast_leases', "'order-', seq", lease) }),
    addHistories: insert('holdfast_lease_records', `'hook-', seq, '${SUFFIX}'`, `CONCAT('${HEAD}', seq, '${TAIL}')`),
    end: () => server.end(),
  }
}

async function sqlite(): Promise<BulkServer> {
  const directory = mkdtempSync(join(tmpdir(), 'holdfast-bulk-'))
  const path = join(directory, 'leases.db')
  await createTables(`sqlite:${path}`)
  // The record of `setup` has the identity and the reading of this host's clock, a week ahead.
  const insert = (table: string, columns: string) => async (from: number, to: number) => {
    const database = new DatabaseSync(path)
    database.exec(`WITH RECURSIVE numbers (n) AS
      (SELECT ${from} UNION ALL SELECT n + 1 FROM numbers WHERE n < ${to - 1})
      INSERT INTO ${table} SELECT 'default', ${columns}
      FROM (SELECT * FROM holdfast_records WHERE namespace = 'default' AND name = 'setup') CROSS JOIN numbers`)
    database.close()
  }
  return {
    urls: [`sqlite:${path}`],
    addLeases: insert(
      'holdfast_leases',
      `'order-' || n, 'owner', 1, 0, 'held', 'bulk', clock, expires, ${DAY_MS}, 0, NULL`,
    ),
    addHistories: insert(
      'holdfast_records',
      `'hook-' || n || '${SUFFIX}', wall_expires, clock, expires, '${HEAD}' || n || '${TAIL}'`,
    ),
    end: async () => rmSync(directory, { recursive: true, force: true }),
  }
}

async function etcd(): Promise<BulkServer> {
  const server = await etcdCluster()
  const { ID: lease } = await server.post('lease/grant', { TTL: DAY_MS / 1_000 })
  const add = (name: (n: number) => string, value: (n: number) => string) =>
    inChunks(128, (numbers) => {
      const puts = numbers.map((n) => ({ key: btoa(`holdfast/default/${name(n)}`), value: btoa(value(n)), lease }))
      return server.post('kv/txn', { success: puts.map((requestPut) => ({ requestPut })) })
    })
  const entry = JSON.stringify({ state: 'held', owner: 'owner', label: 'bulk', since: Date.now() })
  return {
    urls: [`etcd://127.0.0.1:${server.port}`],
    addLeases: add(
      (n) => `order-${n}/1-1`,
      () => entry,
    ),
    addHistories: add((n) => `@record:${historyKey(n).name}`, historyOf),
    end: () => server.end(),
  }
}

async function zookeeper(): Promise<BulkServer> {
  const server = await zookeeperServer({ heapMib: 3_072 })
  const raw = await rawClient(server)
  const create = (path: string, data = '') => raw.send(createPersistent(path, Buffer.from(data), 'anyone'))
  const records = recordsPath('/holdfast', 'default')
  const buckets = Array.from({ length: 256 }, (_, n) => `${records}/${n.toString(16).padStart(2, '0')}`)
  await Promise.all(['/holdfast', '/holdfast/default', records, ...buckets].map((path) => create(path)))
  const add = (parentOf: (n: number) => string, name: string, data: (n: number) => string) =>
    inChunks(500, (numbers) =>
      Promise.all(numbers.flatMap((n) => [create(parentOf(n)), create(`${parentOf(n)}/${name}`, data(n))])),
    )
  return {
    urls: [`zookeeper://127.0.0.1:${server.port}`],
    addLeases: add(
      (n) => keyPath('/holdfast', leaseKey(n)),
      `${'0'.repeat(32)}-0000000000`,
      () => 'lease bulk',
    ),
    addHistories: add(
      (n) => recordPath('/holdfast', historyKey(n)),
      '1',
      (n) => `${DAY_MS} ${historyOf(n)}`,
    ),
    end: () => raw.close().finally(() => server.end()),
  }
}

/** Adds entries of the compare-and-swap engine. `write` takes their keys with the results of `encode`. */
function casEntries(size: number, write: (entries) => unknown) {
  const nowMs = Date.now()
  const add = (keyAt: typeof leaseKey, stateOf: (n: number) => object) =>
    inChunks(size, (numbers) => {
      const stored = (n: number) => encode(keyAt(n), { counter: '1', freeAt: 0, ...stateOf(n) }, 'bulk', nowMs, 0)
      return write(numbers.map((n) => ({ key: keyAt(n), ...stored(n) })))
    })
  const lease = { owner: sha256('owner'), fence: '1', label: 'bulk', grantedAt: nowMs }
  return {
    addLeases: add(leaseKey, () => ({ lease, freeAt: nowMs + DAY_MS })),
    addHistories: add(historyKey, (n) => ({ record: { value: historyOf(n), until: nowMs + DAY_MS } })),
  }
}

async function mongodb(): Promise<BulkServer> {
  const server = await mongodbServer()
  // The test servers' cache is too small for a million documents.
  await server.member.command({ setParameter: 1, wiredTigerEngineRuntimeConfig: 'cache_size=2G' })
  const client = await MongoClient.connect(server.url())
  const collection = client.db().collection('holdfast_leases')
  const ns = sha256('default')
  const toDocument = ({ key, id, value, deleteAfterMs }) => ({
    _id: keyHash(key),
    ns,
    version: id,
    value,
    deleteAfter: new Date(deleteAfterMs),
  })
  return {
    urls: [server.url()],
    ...casEntries(10_000, (entries) => collection.insertMany(entries.map(toDocument), { ordered: false })),
    end: () => client.close().finally(server.end),
  }
}

async function dynamodb(): Promise<BulkServer> {
  const server = await dynamodbServer()
  const toPut = ({ key, id, value }) => ({
    PutRequest: { Item: { id: { S: `holdfast#${keyHash(key)}` }, version: { S: id }, value: { S: value } } },
  })
  const write = (entries) => server.request('BatchWriteItem', { RequestItems: { [server.table]: entries.map(toPut) } })
  return { urls: [server.url()], ...casEntries(25, write), end: () => server.end() }
}

async function kubernetes(): Promise<BulkServer> {
  const server = await kubernetesServer()
  const path = '/apis/coordination.k8s.io/v1/namespaces/default/leases'
  const create = (entry) => server.request('POST', path, JSON.stringify(toLease(entry.key, undefined, entry)))
  return { urls: [server.url()], ...casEntries(16, (entries) => Promise.all(entries.map(create))), end: server.end }
}

export const BULK_SERVERS: Record<string, () => Promise<BulkServer>> = {
  redis: () => redis(1),
  'postgres-table': () => postgres(true),
  mongodb,
  sqlite,
  'mysql-table': () => mysql(true),
  postgres: () => postgres(false),
  mysql: () => mysql(false),
  quorum: () => redis(3),
  etcd,
  zookeeper,
  dynamodb,
  kubernetes,
}
