/** The conformance suite on a quorum of two MariaDB servers and one Redis server. */
import { after, describe, it } from 'node:test'
import { setTimeout as sleep } from 'node:timers/promises'
import { Redis } from 'ioredis'
import { createConnection } from 'mysql2/promise'
import { conformance } from '../../../src/conformance/index.js'
import type { Store } from '../../../src/store.js'
import { mysqlStore } from '../../../src/stores/mysql.js'
import { quorumStore } from '../../../src/stores/quorum.js'
import { redisStore } from '../../../src/stores/redis.js'
import { TRUST_RESTART } from '../../support/mysql/harness.js'
import { type MariadbServer, mariadbServer } from '../../support/servers/mariadb.js'
import { type RedisServer, redisServer } from '../../support/servers/redis.js'

const databases = await Promise.all([1, 2].map(() => mariadbServer(['max-connections=500'])))
const cache = await redisServer()
after(() => Promise.all([...databases, cache].map((server) => server.end())))
const mysql = (server: MariadbServer) => mysqlStore(() => createConnection(server.config), TRUST_RESTART)
const redis = (server: RedisServer): Store => {
  const client = new Redis(server.url(), { lazyConnect: true })
  return redisStore(client, TRUST_RESTART)
}
const checks: [string, () => Promise<void>][] = []
await conformance({
  name: 'two MariaDB servers and one Redis server',
  open: async () => quorumStore([...databases.map(mysql), redis(cache)], { memberTimeoutMs: 1_500 }),
  wait: (ms) => sleep(ms),
  ttlMs: 3_000,
  test: (check, run) => checks.push([check, run]),
})
describe('conformance', { concurrency: 8 }, () => {
  for (const [name, run] of checks) it(name, run)
})
