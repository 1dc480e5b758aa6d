/** `holdfast ls` and `holdfast jobs` on a distant Redis that has many keys. */
import assert from 'node:assert/strict'
import { once } from 'node:events'
import { after, before, describe, test } from 'node:test'
import { connect } from '../../../src/connect/index.js'
import { type TcpProxy, tcpProxy } from '../../../src/verification/faults/index.js'
import { cliFixture, MAIN } from '../../support/cli/fixture.js'
import { needsCommands } from '../../support/cli/tmux.js'
import { shiftedEnvironment } from '../../support/dashboard/shifted.js'
import { relay } from '../../support/network/relay.js'
import { BULK_SERVERS, type BulkServer } from '../../support/servers/bulk.js'
import { portOf, withPort } from '../../support/servers/loopback-url.js'
import { redisServer } from '../../support/servers/redis.js'
import { until } from '../../support/waiting/until.js'

const cli = cliFixture()
const PROGRESS = /listing: \d+ pages read, \d+ found/

describe('a long listing on a terminal', needsCommands('script'), () => {
  let server: BulkServer
  let proxy: TcpProxy
  before(async () => {
    server = await BULK_SERVERS.redis()
    await server.addLeases(0, 2_001)
    await server.addHistories(0, 80_000)
    proxy = await tcpProxy({ port: portOf(server.urls[0]), latencyMs: 60 })
  })
  after(() => Promise.all([proxy.close(), server.end()]))

  function start(args: string) {
    const env = { TERM: 'xterm', CI: '', HOLDFAST_STORE: withPort(server.urls[0], proxy.port) }
    const line = `exec '${process.execPath}' '${MAIN}' ${args}`
    return cli.spawn('script', ['-qec', line, '/dev/null'], { env, stdin: 'open' })
  }

  test('shows its progress, and erases that before the result', async () => {
    const { code, stdout } = await start('jobs hook-79999').ended
    assert.equal(code, 0, stdout)
    assert.match(stdout, PROGRESS)
    const result = /^holdfast: the store started at .*\r\nKEY .*\r\nhook-79999 /
    assert.match(stdout.split('\r\x1b[K').at(-1), result)
  })

  test('shows none with --json or in a pipe', async () => {
    const keys = Array.from({ length: 2_001 }, (_, n) => `order-${n}`).sort()
    const json = JSON.parse((await start('ls --json').ended).stdout)
    assert.deepEqual(
      json.map(({ key }) => key),
      keys,
    )
    assert.equal((await start('ls --keys order-2000 | cat').ended).stdout, 'order-2000\r\n')
  })

  test('ends at Ctrl-C', async () => {
    const running = start('jobs')
    await running.waitForOutput(PROGRESS)
    running.process.stdin.write('\x03')
    assert.equal((await running.ended).code, 130)
  })
})

test('the table of jobs reads the archives that it needs, and no history or list of replicas again', async (t) => {
  const server = await redisServer()
  let requests = ''
  const proxy = await relay(
    server.port,
    (chunk, client) => client.write(chunk),
    (chunk, upstream) => {
      requests += chunk
      upstream.write(chunk)
    },
  )
  t.after(() => Promise.all([proxy.close(), server.end()]))
  const urlOf = (port: number) => `redis://127.0.0.1:${port}?trust-restart=yes`
  const environment = shiftedEnvironment({ ms: -3_600_000 })
  await using past = await connect(urlOf(server.port), { environment, ttlMs: 60_000, onWarning() {} })
  await past.once('done', { slot: 'a' }, () => {})
  const keys = ['long-1', 'long-2', 'long-3']
  let started = 0
  const hang = ({ signal }) => ++started && once(signal, 'abort')
  const runs = Promise.allSettled(keys.map((key) => past.once(key, { slot: 'a' }, hang)))
  await until('they run', async () => started === keys.length)
  const reads = async (...flags: string[]) => {
    requests = ''
    assert.equal((await cli.run(['jobs', ...flags, '--store', urlOf(proxy.port)])).code, 0)
    return ['archive', 'history', 'replica'].map((name) => requests.split(`#holdfast-${name}`).length - 1)
  }
  const [, ...others] = await reads('--json')
  assert.deepEqual(await reads(), [keys.length, ...others])
  await past.close()
  await runs
})
