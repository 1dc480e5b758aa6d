/** Other work blocks the event loop just after a call of `once()`. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { setImmediate as nextTurn } from 'node:timers/promises'
import { connect } from '../../../src/connect/index.js'
import { TESTS_A_DEADLINE } from '../../support/host/stalls.js'
import { redisServer } from '../../support/servers/redis.js'

const TTL_MS = 3_000

test('once() runs although its grant has expired, on a server and on a quorum', TESTS_A_DEADLINE, async (t) => {
  const servers = await Promise.all([0, 1, 2].map(() => redisServer()))
  t.after(() => Promise.all(servers.map((server) => server.end())))
  const urls = servers.map(({ port }) => `redis://127.0.0.1:${port}?trust-restart=yes`)
  const options = { ttlMs: TTL_MS, onWarning() {} }
  await using single = await connect(`${urls[0]}&prefix=single`, options)
  await using quorum = await connect(urls, options)
  const both = (slot: string, waitMs: number) =>
    Promise.all([single, quorum].map((leases) => leases.once(slot, { slot, waitMs }, () => 1)))
  await both('warm-up', 60_000)
  const results = both('today', 0)
  await nextTurn()
  Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, TTL_MS + 200)
  assert.deepEqual(await results, Array(2).fill({ ran: true, value: 1 }))
})
