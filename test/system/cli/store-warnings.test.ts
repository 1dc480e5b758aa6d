/** What the CLI reports about a Redis server that has just started and hides its eviction policy. */
import assert from 'node:assert/strict'
import { once } from 'node:events'
import { readFileSync } from 'node:fs'
import { type AddressInfo, connect, createServer } from 'node:net'
import { join } from 'node:path'
import { after, test } from 'node:test'
import { cliFixture } from '../../support/cli/fixture.js'
import { redisServer } from '../../support/servers/redis.js'

const cli = cliFixture()
const server = await redisServer()
const proxy = createServer((client) => {
  const upstream = connect(server.port, '127.0.0.1').on('error', () => client.destroy())
  client.on('error', () => upstream.destroy()).pipe(upstream)
  upstream.on('data', (data) => client.write(String(data).replace('maxmemory_policy', 'x'.repeat(16))))
})
await once(proxy.listen(0, '127.0.0.1'), 'listening')
after(() => {
  proxy.close()
  return server.end()
})

test('library warnings are printed once as messages of the CLI, and logged', async () => {
  const env = { HOLDFAST_STORE: `redis://127.0.0.1:${(proxy.address() as AddressInfo).port}` }
  const run = ['run', '--ttl', '30s', '--quiet', '--trust-restart', '--json-log', 'log', 'k', '--', 'true']
  for (const args of [run, ['ls', '--json']]) {
    const { code, stderr } = await cli.run(args, { env })
    assert.equal(code, 0, stderr)
    assert.match(stderr, /^holdfast: warning: .*allow-eviction.* \[HOLDFAST_REDIS_EVICTION_UNKNOWN\]\n$/)
  }
  const log = readFileSync(join(cli.directory, 'log'), 'utf8')
  assert.match(log, /"event":"warning".*"code":"HOLDFAST_REDIS_EVICTION_UNKNOWN"/)
})

test('the cron recipe fails during the restart grace period', async () => {
  const options = ['--store', `${server.url()}?max-ttl=1h`, '-n', '-E', '0', '--quiet']
  const { code, stdout, stderr } = await cli.run(['run', '--ttl', '30s', ...options, 'k', '--', 'echo', 'ran'])
  assert.deepEqual([code, stdout], [69, ''])
  assert.match(stderr, /not ready.*--not-ready-exit-code/)
})
