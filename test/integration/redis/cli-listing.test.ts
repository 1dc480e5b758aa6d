/** `holdfast ls` on a distant Redis that has many other keys. */
import assert from 'node:assert/strict'
import { after, before, describe, test } from 'node:test'
import { type TcpProxy, tcpProxy } from '../../../src/verification/faults/index.js'
import { cliFixture, MAIN } from '../../support/cli/fixture.js'
import { needsCommands } from '../../support/cli/tmux.js'
import { BULK_SERVERS, type BulkServer } from '../../support/servers/bulk.js'
import { portOf, withPort } from '../../support/servers/loopback-url.js'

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
    assert.match(stdout.split('\r\x1b[K').at(-1), /^KEY .*\r\nhook-79999 /)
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
