/** Conformance on a quorum of two MariaDB servers and one Redis server, and table leases in a quorum. */
import assert from 'node:assert/strict'
import { after, describe, it } from 'node:test'
import { setTimeout as sleep } from 'node:timers/promises'
import { Redis } from 'ioredis'
import { createConnection } from 'mysql2/promise'
import { createLeases } from '../../../src/index.js'
import type { Store } from '../../../src/store.js'
import { mysqlStore, mysqlTableStore } from '../../../src/stores/mysql.js'
import { quorumStore } from '../../../src/stores/quorum.js'
import { redisStore } from '../../../src/stores/redis.js'
import { conformance } from '../../../src/verification/conformance/index.js'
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
  fenceEstimates: true,
  open: async () => quorumStore([...databases.map(mysql), redis(cache)], { memberTimeoutMs: 1_500 }),
  wait: (ms) => sleep(ms),
  ttlMs: 3_000,
  test: (check, run) => checks.push([check, run]),
})
describe('conformance', { concurrency: 8 }, () => {
  for (const [name, run] of checks) it(name, run)
})

it('table members keep exclusion and token order when the one with the highest token is lost', async (t) => {
  const pools = databases.map((server) => server.pool({}))
  t.after(() => Promise.all(pools.map((pool) => pool.end())))
  const down = { query: () => Promise.reject(new Error('unreachable')) }
  const members = (unreachable: number) => pools.map((pool, i) => mysqlTableStore(i === unreachable ? down : pool))
  const options = { ttlMs: 30_000 }
  const fenceFloor = 2n ** 52n
  await using alone = createLeases(members(1)[0] as Store, { ...options, fenceFloor })
  await alone.run('vote', () => {})
  await using first = createLeases(quorumStore([...members(-1), mysqlTableStore(down)]), options)
  await using second = createLeases(quorumStore([...members(0), redis(cache)]), options)
  const lease = await first.acquire('vote')
  await assert.rejects(second.acquire('vote', { waitMs: 0 }), { code: 'ERR_LEASE_HELD' })
  await lease.release()
  assert.ok(lease.fence > fenceFloor)
  await second.run('vote', ({ fence }) => assert.ok(fence > lease.fence))
})
