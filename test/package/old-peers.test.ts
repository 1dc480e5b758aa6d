/** An application may have an old version of an optional peer, which it uses for something else. */
import assert from 'node:assert/strict'
import { join } from 'node:path'
import { test } from 'node:test'
import { cliFixture } from '../support/cli/fixture.js'
import { manifest, npm, pack, run, writeFiles } from '../support/host/packaging.js'

const cli = cliFixture()

test('every peer is optional, and accepts any version', () => {
  for (const [name, range] of Object.entries(manifest.peerDependencies))
    assert.deepEqual([name, range, manifest.peerDependenciesMeta[name].optional], [name, '*', true])
})

test('holdfast installs beside old peers, and names the version when one is used', async () => {
  const program = `
    import { createLeases } from 'holdfast'
    import { memoryStore } from 'holdfast/memory'
    import { prometheus } from 'holdfast/metrics'
    import { openTelemetry } from 'holdfast/opentelemetry'
    import { redisSentinel, redisStore } from 'holdfast/redis'
    import Redis from 'ioredis'
    import redis from 'redis'
    const leases = createLeases(memoryStore(), { onWarning: ({ code }) => console.log(code) })
    for (const use of [
      () => redisStore(redis.createClient()),
      () => redisSentinel(redis.createClient, { name: 'main', sentinelRootNodes: [{ host: '127.0.0.1', port: 1 }] }),
      () => redisStore(new Redis({ lazyConnect: true })),
      () => openTelemetry(leases),
      () => prometheus(leases),
    ]) {
      try { use() } catch ({ message }) { console.log(message) }
    }
    await leases.run('key', () => console.log('ran'))
    process.exit()`
  const cwd = writeFiles(join(cli.directory, 'app'), { 'package.json': '{}', 'main.mjs': program })
  const { tarball } = await pack(cli.directory)
  const old = ['redis@4.7.1', 'ioredis@4.28.5', '@opentelemetry/api@1.0.4', 'prom-client@12.0.0']
  await npm(['install', '--ignore-scripts', ...old, tarball], cwd)
  const lines = (await run(process.execPath, ['main.mjs'], cwd)).stdout.trimEnd().split('\n')
  const expected = [
    /^redisStore: .* node-redis 4; run "npm install redis@latest"$/,
    /^redisSentinel: .* node-redis 4; run "npm install redis@latest"$/,
    /ioredis 4 or older/,
    /api 1\.3 or later/,
    /prom-client 13 or later/,
    /^ran$/,
  ]
  assert.equal(lines.length, expected.length, lines.join('\n'))
  for (const [index, pattern] of expected.entries()) assert.match(lines[index], pattern)
})
