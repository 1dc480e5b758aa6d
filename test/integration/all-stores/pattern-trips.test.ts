import assert from 'node:assert/strict'
import { test } from 'node:test'
import { patternCosts } from '../../support/checks/pattern-costs.js'
import { mariadbServer } from '../../support/servers/mariadb.js'
import { postgresServer } from '../../support/servers/postgres.js'
import { redisServer } from '../../support/servers/redis.js'

/** `grant` is the number of round trips for a new key. */
const STORES = {
  Redis: { start: redisServer, url: (server) => `${server.url()}?trust-restart=yes`, grant: 1, bytes: 2_000 },
  PostgreSQL: { start: postgresServer, url: (server) => server.url(), grant: 1, bytes: 2_000 },
  MariaDB: { start: mariadbServer, url: ({ port }) => `mysql://root@127.0.0.1:${port}/test`, grant: 3, bytes: 4_000 },
}

for (const [name, { start, url, grant, bytes }] of Object.entries(STORES))
  test(`${name}: the round trips of a semaphore or group do not depend on its size`, async (t) => {
    const server = await start()
    t.after(() => server.end())
    const costs = await patternCosts(url(server))
    t.diagnostic(JSON.stringify(costs))
    const limits = {
      ...{ plain: grant, free: grant, again: grant, group: grant },
      ...{ last: grant + 1, many: grant + 1, read: grant + 1, write: 2 * grant },
      ...{ refusedBy5: 1, refusedBy1000: 1 },
    }
    for (const [call, { trips }] of Object.entries(costs))
      assert.ok(trips >= 1 && trips <= limits[call], `${call} takes ${trips} round trips`)
    assert.ok(costs.refusedBy1000.bytes <= bytes, `a refusal takes ${costs.refusedBy1000.bytes} bytes`)
  })
