import assert from 'node:assert/strict'
import { after, describe, test } from 'node:test'
import { conformanceOf, redisHarness } from '../support/redis/harness.js'
import { redisServer } from '../support/servers/redis.js'
import { CLIENTS } from '../support/servers/redis-clients.js'
import { cliSmokeTest } from './checks.js'

const ENTRIES = [
  { toolchain: 'redis8', version: /^redis_version:8\./m, driver: 'node-redis 6' },
  { toolchain: 'valkey9', version: /^valkey_version:9\./m, driver: 'ioredis 6' },
] as const

for (const { toolchain, version, driver } of ENTRIES) {
  describe(toolchain, async () => {
    const server = await redisServer({ toolchain })
    after(() => server.end())
    const library = CLIENTS.find(({ name }) => name === driver)
    assert.ok(library)
    test('server version', async () => assert.match(String(await server.send('INFO', 'server')), version))
    await conformanceOf([{ ...(await redisHarness(toolchain, server, library)), ttlMs: 400 }])
    cliSmokeTest(toolchain, server.url())
  })
}
