/** The event loop blocks while a store inspects the server. The test advances both hosts' clocks instead of waiting. */
import assert from 'node:assert/strict'
import { describe, type TestContext, test } from 'node:test'
import { createConnection, createPool } from 'mysql2/promise'
import { type Store, systemEnvironment } from '../../../src/index.js'
import { mysqlStore, mysqlTableStore } from '../../../src/stores/mysql.js'
import { plainClaim } from '../../support/core/claims.js'
import { relay } from '../../support/network/relay.js'
import { mariadbServer } from '../../support/servers/mariadb.js'

const CALL = { signal: new AbortController().signal }
const MAX_TTL_MS = 60_000
/** The replies with the server's variables, which give a session its time, and with the uptime. */
const REPLIES = ['read_only', 'Uptime']

/** The server starts out just too old for a grace period, which a table store has because commits are not durable. */
async function setUp(t: TestContext, locks: string) {
  const server = await mariadbServer(['innodb-flush-log-at-trx-commit=2'], 1)
  t.after(() => server.end())
  const system = systemEnvironment()
  let skippedMs = 0
  const skip = (ms: number) => {
    skippedMs += ms
    server.stepClock(ms)
  }
  const clock = {
    now: () => system.clock.now() + skippedMs,
    wall: () => system.clock.wall() + skippedMs,
    timer: (...args) => system.clock.timer(...args),
  }
  const options = { maxTtlMs: MAX_TTL_MS, environment: { ...system, clock } }
  skip(MAX_TTL_MS + 5_000)

  /** Inspects the server with a new store. Time passes between the server's sending `reply` and its being read. */
  async function inspect(reply?: string, blockMs = 0) {
    let hasBlocked = reply === undefined
    const proxy = await relay(server.port, (chunk, client) => {
      if (!hasBlocked && chunk.includes(reply)) {
        hasBlocked = true
        skip(blockMs)
      }
      client.write(chunk)
    })
    t.after(proxy.close)
    const config = { ...server.config, port: proxy.port }
    const pool = createPool(config)
    const store: Store =
      locks === 'table' ? mysqlTableStore(pool, options) : mysqlStore(() => createConnection(config), options)
    try {
      const { incarnation } = await store.probe(CALL)
      assert.ok(hasBlocked)
      const claim = plainClaim('owner', { key: { namespace: 'default', name: `key ${proxy.port} ${skippedMs}` } })
      return { incarnation, outcome: (await store.acquire(claim, CALL)).kind }
    } finally {
      await store.close()
      await pool.end()
    }
  }
  return { server, inspect }
}

describe('a blocked event loop', { concurrency: true }, () => {
  for (const locks of ['session', 'table']) {
    test(`${locks}: a block in the first or a later inspection is not taken for a restart`, async (t) => {
      const { inspect } = await setUp(t, locks)
      const { incarnation } = await inspect('Uptime', 3_500)
      const expected = { incarnation, outcome: 'granted' }
      assert.deepEqual(await inspect(), expected)
      for (const reply of REPLIES)
        for (const blockMs of [3_500, 20_000]) assert.deepEqual(await inspect(reply, blockMs), expected)
    })

    test(`${locks}: a restart is noticed and gets its grace period, however long the blocks are`, async (t) => {
      const { server, inspect } = await setUp(t, locks)
      const before = await inspect('Uptime', 2 * MAX_TTL_MS)
      await server.kill()
      await server.start()
      const after = await inspect('Uptime', 20_000)
      assert.notEqual(after.incarnation, before.incarnation)
      assert.equal(after.outcome, 'not-ready')
    })
  }
})
