import { join } from 'node:path'
import { sqliteAdapter } from '../../connect/sqlite.js'
import type { Kind } from '../names.js'
import { faketimeClock } from '../servers/clock.js'
import { remove, temporaryDirectory } from '../servers/process.js'
import { DURABLE_ARGS } from '../servers/redis.js'
import { launchEtcd, launchZookeeper } from './consensus.js'
import type { Deployment } from './deployment.js'
import { launchDynamodb } from './dynamodb.js'
import { launchKubernetes } from './kubernetes.js'
import { launchMongodb } from './mongodb.js'
import { launchCluster, launchRedis, launchSentinel } from './redis.js'
import { launchMysql, launchPostgres } from './sql.js'

async function launchSqlite(ttlMs: number): Promise<Deployment> {
  const home = temporaryDirectory('sqlite')
  const url = sqliteAdapter.format({ kind: 'sqlite', path: join(home, 'leases.db') })
  return { urls: [url], ttlMs, isFile: true, faults: {}, end: async () => remove(home) }
}

const LAUNCHERS: Record<Kind, (ttlMs: number, clockFor: typeof faketimeClock) => Promise<Deployment>> = {
  sqlite: launchSqlite,
  redis: (ttlMs, clockFor) => launchRedis(ttlMs, 1, DURABLE_ARGS, clockFor),
  sentinel: launchSentinel,
  cluster: launchCluster,
  redlock: (ttlMs, clockFor) => launchRedis(ttlMs, 5, DURABLE_ARGS, clockFor),
  postgres: (ttlMs, clockFor) => launchPostgres(ttlMs, 'session', clockFor),
  'postgres-table': (ttlMs, clockFor) => launchPostgres(ttlMs, 'table', clockFor),
  mysql: (ttlMs, clockFor) => launchMysql(ttlMs, 'session', clockFor),
  'mysql-table': (ttlMs, clockFor) => launchMysql(ttlMs, 'table', clockFor),
  etcd: launchEtcd,
  zookeeper: launchZookeeper,
  kubernetes: launchKubernetes,
  mongodb: launchMongodb,
  dynamodb: launchDynamodb,
}

/** Starts temporary servers. etcd grants no TTL below two seconds. After a failure, call `shutDown()`. */
export const launchDeployment = (
  kind: Kind,
  ttlMs = kind === 'etcd' ? 2_000 : 1_000,
  clockFor = faketimeClock,
): Promise<Deployment> => LAUNCHERS[kind](ttlMs, clockFor)
