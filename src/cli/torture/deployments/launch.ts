import { join } from 'node:path'
import { sqliteAdapter } from '../../../connect/sqlite.js'
import type { Kind } from '../../specs/torture.js'
import { remove, temporaryDirectory } from '../servers/process.js'
import { launchEtcd, launchZookeeper } from './consensus.js'
import type { Deployment } from './deployment.js'
import { launchCluster, launchRedis, launchSentinel } from './redis.js'
import { launchMysql, launchPostgres } from './sql.js'

async function launchSqlite(ttlMs: number): Promise<Deployment> {
  const home = temporaryDirectory('sqlite')
  const url = sqliteAdapter.format({ kind: 'sqlite', path: join(home, 'leases.db') })
  return { urls: [url], ttlMs, isFile: true, faults: {}, end: async () => remove(home) }
}

const LAUNCHERS: Record<Kind, (ttlMs: number) => Promise<Deployment>> = {
  sqlite: launchSqlite,
  redis: (ttlMs) => launchRedis(ttlMs, 1),
  sentinel: launchSentinel,
  cluster: launchCluster,
  redlock: (ttlMs) => launchRedis(ttlMs, 5),
  postgres: (ttlMs) => launchPostgres(ttlMs, 'session'),
  'postgres-table': (ttlMs) => launchPostgres(ttlMs, 'table'),
  mysql: (ttlMs) => launchMysql(ttlMs, 'session'),
  'mysql-table': (ttlMs) => launchMysql(ttlMs, 'table'),
  etcd: launchEtcd,
  zookeeper: launchZookeeper,
}

/** Starts temporary servers. etcd grants no TTL below two seconds. After a failure, call `shutDown()`. */
export const launchDeployment = (kind: Kind, ttlMs = kind === 'etcd' ? 2_000 : 1_000): Promise<Deployment> =>
  LAUNCHERS[kind](ttlMs)
