import assert from 'node:assert/strict'
import { after, describe, test } from 'node:test'
import { conformanceOf, redisHarness } from '../support/redis/harness.js'
import { redisServer } from '../support/servers/redis.js'
import { CLIENTS } from '../support/servers/redis-clients.js'
import { cliSmokeTest } from './checks.js'

const ENTRIES = [
  { toolchain: 'redis8', version: /^8\.[\d.]+$/, driver: 'node-redis 6' },
  { toolchain: 'valkey9', version: /^9\.[\d.]+ \(Valkey\)$/, driver: 'ioredis 6' },
] as const

for (const { toolchain, version, driver } of ENTRIES) {
  describe(toolchain, async () => {
    const server = await redisServer({ toolchain })
    after(() => server.end())
    const library = CLIENTS.find(({ name }) => name === driver)
    assert.ok(library)
    const harness = await redisHarness(toolchain, server, library)
    test('server version', async (t) => {
      const store = await harness.open()
      t.after(() => store.close())
      assert.match((await store.probe(t)).version ?? '', version)
    })
    await conformanceOf([{ ...harness, ttlMs: 400 }])
    cliSmokeTest(toolchain, server.url())
  })
}
