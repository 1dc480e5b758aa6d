/** Starts each store's servers, and counts what they hold without asking holdfast. */
import assert from 'node:assert/strict'
import { join } from 'node:path'
import { MongoClient } from 'mongodb'
import { connect } from '../../../src/connect/index.js'
import { createLeases, type Leases, type LeasesOptions, systemEnvironment } from '../../../src/index.js'
import { type CasBackend, casStore } from '../../../src/stores/cas.js'
import { kubernetesBackend } from '../../../src/stores/kubernetes/backend.js'
import { ApiClient } from '../../../src/stores/kubernetes/client.js'
import { findCluster } from '../../../src/stores/kubernetes/cluster.js'
import { mongodbBackend } from '../../../src/stores/mongodb/backend.js'
import { dynamodbServer } from '../../../test/support/servers/dynamodb.js'
import { etcdCluster } from '../../../test/support/servers/etcd.js'
import { kubernetesServer } from '../../../test/support/servers/kubernetes.js'
import { mariadbServer } from '../../../test/support/servers/mariadb.js'
import { mongodbServer } from '../../../test/support/servers/mongodb.js'
import { postgresServer } from '../../../test/support/servers/postgres.js'
import { type RedisServer, redisServer } from '../../../test/support/servers/redis.js'
import { zookeeperServer } from '../../../test/support/servers/zookeeper.js'
import { count, withRaw } from '../../../test/support/sqlite/raw.js'
import { hostList } from '../../torture/deployments/deployment.js'
import type { Kind } from '../../torture/names.js'
import { remove, temporaryDirectory } from '../../torture/servers/process.js'
import { redisCluster } from '../../torture/servers/redis-cluster.js'
import { MASTER, sentinelSet } from '../../torture/servers/redis-sentinel.js'

export interface Site {
  /** What `count` counts. */
  readonly unit: string
  readonly keysPerSecond?: number
  /** The time between rounds of pruning, if it is more than a few seconds. */
  readonly cycleMs?: number
  open(options: LeasesOptions): Promise<Leases> | Leases
  count(): Promise<number>
  /** Replaces the check of the count, if the server here never deletes anything. */
  assertExpiry?(startedAt: number): Promise<void>
  end(): Promise<unknown>
}

export const RETAIN_MS = 2_000
const HOUR_MS = 3_600_000
const TRUST = 'trust-restart=yes'
const { clock } = systemEnvironment()

const sum = async (counts: readonly (Promise<unknown> | number)[]) =>
  (await Promise.all(counts)).reduce<number>((total, each) => total + Number(each), 0)
const opening = (urls: string | string[]) => (options: LeasesOptions) => connect(urls, options)

/** Moves the time after which an entry may be deleted forward by the hour that an unused entry stays. */
const withoutIdleHour = <V>(backend: CasBackend<V>): CasBackend<V> => ({
  ...backend,
  write(key, version, next, ...rest) {
    const deleteAfter = next.deleteAfterMs - HOUR_MS
    const value = JSON.stringify({ ...JSON.parse(next.value), deleteAfter })
    return backend.write(key, version, { ...next, value, deleteAfterMs: deleteAfter }, ...rest)
  },
})

const redis = (servers: readonly RedisServer[], urls: string[], end: Site['end']): Site => ({
  unit: 'keys',
  open: opening(urls.map((url) => `${url}?${TRUST}`)),
  count: () => sum(servers.map((server) => server.send('DBSIZE'))),
  end,
})

async function redisServers(length: number): Promise<Site> {
  const servers = await Promise.all(Array.from({ length }, () => redisServer()))
  const urls = servers.map((server) => server.url())
  return redis(servers, urls, () => Promise.all(servers.map((server) => server.end())))
}

/** Counts the rows of all tables that the store has created. */
function sql(server: { sql(text: string): Promise<string[]>; end(): Promise<void> }, url: string): Site {
  const tables =
    "SELECT CONCAT(table_schema, '.', table_name) FROM information_schema.tables WHERE table_type = 'BASE TABLE' " +
    "AND table_schema NOT IN ('pg_catalog', 'information_schema', 'mysql', 'performance_schema', 'sys')"
  return {
    unit: 'rows',
    open: opening(url),
    async count() {
      const counts = (await server.sql(tables)).map((table) => `(SELECT COUNT(*) FROM ${table})`)
      return Number((await server.sql(`SELECT ${[0, ...counts].join(' + ')}`))[0])
    },
    end: () => server.end(),
  }
}

const postgres = (query: string) => postgresServer().then((server) => sql(server, `${server.url()}?${query}`))
const mysql = (query: string) =>
  mariadbServer().then((server) => sql(server, `mysql://root@127.0.0.1:${server.port}/test?${query}`))

export const SITES: Record<Kind, () => Promise<Site>> = {
  async sqlite() {
    const home = temporaryDirectory('sqlite')
    const path = join(home, 'leases.db')
    const tables = () =>
      withRaw(path, (raw) => raw.prepare("SELECT name FROM sqlite_master WHERE type = 'table'").all())
    return {
      unit: 'rows',
      open: opening(`sqlite:${path}`),
      count: () => sum((tables() as { name: string }[]).map(({ name }) => count(path, name))),
      end: async () => remove(home),
    }
  },
  redis: () => redisServers(1),
  async sentinel() {
    const set = await sentinelSet({ downAfterMs: 30_000 })
    return redis([await set.master()], [`redis+sentinel://${hostList(set.sentinels)}/${MASTER}`], () => set.end())
  },
  async cluster() {
    const cluster = await redisCluster({ replicas: false, nodeTimeoutMs: 30_000 })
    return redis(cluster.servers, [`redis+cluster://${hostList(cluster.servers)}`], () => cluster.end())
  },
  redlock: () => redisServers(3),
  postgres: () => postgres(`locks=session&${TRUST}`),
  'postgres-table': () => postgres(`locks=table&${TRUST}`),
  mysql: () => mysql(`locks=session&${TRUST}`),
  'mysql-table': () => mysql(`locks=table&${TRUST}`),
  async etcd() {
    const server = await etcdCluster()
    const keys = server.post.bind(server, 'kv/range', { key: btoa('\0'), range_end: btoa('\0'), count_only: true })
    return {
      unit: 'keys and leases',
      open: opening(`etcd://127.0.0.1:${server.port}`),
      count: () =>
        sum([
          keys().then((reply) => reply.count ?? 0),
          server.post('lease/leases', {}).then(({ leases = [] }) => (leases as unknown[]).length),
        ]),
      end: () => server.end(),
    }
  },
  async zookeeper() {
    // The limit of 10,000 deletions a minute keeps its default.
    const properties = { 'znode.container.checkIntervalMs': '2000' }
    const server = await zookeeperServer({ tickMs: 2_000, properties })
    return {
      unit: 'znodes',
      open: opening(`zookeeper://127.0.0.1:${server.port}`),
      count: async () => Number(/Node count: (\d+)/.exec(await server.command('srvr'))?.[1]),
      end: () => server.end(),
    }
  },
  async kubernetes() {
    const server = await kubernetesServer()
    const backend = () => kubernetesBackend(new ApiClient(findCluster(server.options, clock), clock), true)
    return {
      unit: 'Leases',
      keysPerSecond: 20,
      cycleMs: 60_000,
      open: (options) => createLeases(casStore(withoutIdleHour(backend())), options),
      async count() {
        const path = '/apis/coordination.k8s.io/v1/namespaces/default/leases?limit=1'
        const { items, metadata } = JSON.parse(await server.request('GET', path))
        return items.length + (metadata.remainingItemCount ?? 0)
      },
      end: server.end,
    }
  },
  async mongodb() {
    const server = await mongodbServer(['--setParameter=ttlMonitorSleepSecs=1'])
    const client = await MongoClient.connect(server.url())
    const backend = () => mongodbBackend(client.db(), 'leases', 'mongodb', clock)
    return {
      unit: 'documents',
      open: (options) => createLeases(casStore(withoutIdleHour(backend())), options),
      count: () => client.db().collection('leases').countDocuments(),
      end: () => client.close().finally(server.end),
    }
  },
  async dynamodb() {
    const server = await dynamodbServer()
    const TableName = server.table
    return {
      unit: 'items',
      open: opening(server.url()),
      count: async () => 0,
      async assertExpiry(startedAt) {
        // An item needs its record's time, twice the margin of 2 s, and the hour. The server's time and `deleteAfter`
        // are both in whole seconds, so each can add one.
        const [earliest, latest] = [startedAt + HOUR_MS - 1_000, Date.now() + RETAIN_MS + 6_000 + HOUR_MS]
        type Page = { Items: { deleteAfter?: { N: string } }[]; LastEvaluatedKey?: object }
        let items = 0
        for (let page: Page | undefined; !page || page.LastEvaluatedKey; items += page.Items.length) {
          page = (await server.request('Scan', { TableName, ExclusiveStartKey: page?.LastEvaluatedKey })) as Page
          for (const item of page.Items) {
            const at = Number(item.deleteAfter?.N) * 1_000
            assert.ok(at >= earliest && at <= latest, `an item does not expire in an hour: ${JSON.stringify(item)}`)
          }
        }
        assert.ok(items > 0, 'the table is empty')
      },
      end: () => server.end(),
    }
  },
}
