import { join } from 'node:path'
import { sqliteAdapter } from '../../../src/connect/sqlite.js'
import type { LaunchKind, ReplicationMode } from '../names.js'
import { faketimeClock } from '../servers/clock.js'
import { Network } from '../servers/network.js'
import { remove, temporaryDirectory } from '../servers/process.js'
import { DURABLE_ARGS } from '../servers/redis.js'
import { canFindSenders } from '../servers/sender.js'
import { launchEtcd, launchZookeeper } from './consensus.js'
import type { Deployment } from './deployment.js'
import { launchDynamodb } from './dynamodb.js'
import { launchKubernetes } from './kubernetes.js'
import { launchMongodb } from './mongodb.js'
import { launchCluster, launchClusterQuorum, launchRedis, launchSentinel } from './redis.js'
import type { Relayed } from './replication.js'
import { launchMysql, launchPostgres } from './sql.js'

async function launchSqlite(ttlMs: number): Promise<Deployment> {
  const home = temporaryDirectory('sqlite')
  const url = sqliteAdapter.format({ kind: 'sqlite', path: join(home, 'leases.db') })
  return { urls: [url], ttlMs, isFile: true, faults: {}, end: async () => remove(home) }
}

type Launcher = (ttlMs: number, clockFor: typeof faketimeClock, relayed?: Relayed) => Promise<Deployment>

const LAUNCHERS: Record<LaunchKind, Launcher> = {
  sqlite: launchSqlite,
  redis: (ttlMs, clockFor) => launchRedis(ttlMs, 1, DURABLE_ARGS, clockFor),
  sentinel: launchSentinel,
  cluster: launchCluster,
  redlock: (ttlMs, clockFor) => launchRedis(ttlMs, 5, DURABLE_ARGS, clockFor),
  'redlock-cluster': launchClusterQuorum,
  postgres: (ttlMs, ...rest) => launchPostgres(ttlMs, 'session', ...rest),
  'postgres-table': (ttlMs, ...rest) => launchPostgres(ttlMs, 'table', ...rest),
  mysql: (ttlMs, ...rest) => launchMysql(ttlMs, 'session', ...rest),
  'mysql-table': (ttlMs, ...rest) => launchMysql(ttlMs, 'table', ...rest),
  etcd: (ttlMs, _, relayed) => launchEtcd(ttlMs, relayed),
  zookeeper: (ttlMs, _, relayed) => launchZookeeper(ttlMs, relayed),
  kubernetes: launchKubernetes,
  mongodb: launchMongodb,
  dynamodb: launchDynamodb,
}

/**
 * Starts temporary servers, with `replication` behind relays. etcd grants no TTL below two seconds. After a failure,
 * call `shutDown()`.
 */
export async function launchDeployment(
  kind: LaunchKind,
  ttlMs = kind === 'etcd' ? 2_000 : 1_000,
  clockFor = faketimeClock,
  replication?: ReplicationMode,
): Promise<Deployment> {
  if (!replication) return LAUNCHERS[kind](ttlMs, clockFor)
  if (!canFindSenders()) throw new Error('faults between servers need the /proc file system of Linux')
  const network = new Network()
  const deployment = await LAUNCHERS[kind](ttlMs, clockFor, { network, isSynchronous: replication === 'sync' })
  return {
    ...deployment,
    route: (destination, worker) => network.route(deployment.route?.(destination, worker) ?? destination, worker),
    end: () => deployment.end().finally(() => network.close()),
  }
}
