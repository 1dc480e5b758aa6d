import assert from 'node:assert/strict'
import { test } from 'node:test'
import { Redis } from 'ioredis'
import { systemEnvironment } from '../../../src/index.js'
import { redisStore } from '../../../src/stores/redis.js'
import { tcpProxy } from '../../../src/verification/faults/index.js'
import { redisServer } from '../../support/servers/redis.js'

test('a busy store reconnects less often as an outage lasts, and recovers afterwards', async (t) => {
  const server = await redisServer()
  const proxy = await tcpProxy({ port: server.port })
  const system = systemEnvironment()
  let now = 0
  const clock = { now: () => now, wall: () => system.clock.wall(), timer: system.clock.timer.bind(system.clock) }
  const client = new Redis({ port: proxy.port, lazyConnect: true })
  const store = redisStore(client, { environment: { ...system, clock } })
  t.after(() => store.close().then(() => Promise.all([proxy.close(), server.end()])))
  const inspect = () => store.inspect({ namespace: 'default', name: 'k' }, { signal: new AbortController().signal })

  proxy.refuse()
  for (; now < 9_000; now += 30) await assert.rejects(inspect())
  assert.ok(proxy.counts.refused < 100, `${proxy.counts.refused} connections for 300 calls`)
  proxy.heal()
  now += 500
  assert.equal(await inspect(), null)
})
