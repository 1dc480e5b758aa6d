/** The whole suite on quorums with MariaDB among their members: three of them, and two Redis servers with one. */
import { after, describe, it } from 'node:test'
import { setTimeout as sleep } from 'node:timers/promises'
import { Redis } from 'ioredis'
import { createConnection } from 'mysql2/promise'
import { conformance } from '../../../src/conformance/index.js'
import type { Store } from '../../../src/store.js'
import { mysqlStore } from '../../../src/stores/mysql.js'
import { quorumStore } from '../../../src/stores/quorum.js'
import { redisStore } from '../../../src/stores/redis.js'
import { FRESH } from '../../support/mysql-harness.js'
import { type MariadbServer, mariadbServer } from '../../support/servers/mariadb.js'
import { type RedisServer, redisServer } from '../../support/servers/redis.js'

const databases = await Promise.all([1, 2, 3].map(() => mariadbServer(['max-connections=500'])))
const caches = await Promise.all([1, 2].map(() => redisServer()))
after(() => Promise.all([...databases, ...caches].map((server) => server.end())))
const mysql = (server: MariadbServer) => mysqlStore(() => createConnection(server.config), FRESH)
const redis = (server: RedisServer): Store => {
  const client = new Redis(server.url(), { lazyConnect: true })
  return redisStore(client, FRESH)
}
const [database] = databases as [MariadbServer]
const checks: [string, () => Promise<void>][] = []
for (const [name, members] of [
  ['three MariaDB servers', () => databases.map(mysql)],
  ['two Redis servers and one MariaDB', () => [...caches.map(redis), mysql(database)]],
] as const) {
  // Leases that are so short would look like a silent member on a busy machine.
  const open = async () => quorumStore(members(), { memberTimeoutMs: 1_500 })
  await conformance({
    name,
    open,
    wait: (ms) => sleep(ms),
    ttlMs: 2_000,
    test: (check, run) => checks.push([check, run]),
  })
}
describe('conformance', { concurrency: 4 }, () => {
  for (const [name, run] of checks) it(name, run)
})
