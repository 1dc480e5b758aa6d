/** The CLI against a real ZooKeeper server. */
import assert from 'node:assert/strict'
import { after, describe, test } from 'node:test'
import { freePort } from '../../../lab/torture/servers/ports.js'
import { cliFixture, ONE_LINE } from '../../support/cli/fixture.js'
import { assertKillStopsCommand, exerciseCommands } from '../../support/cli/store-scenarios.js'
import { zookeeperServer } from '../../support/servers/zookeeper.js'

const cli = cliFixture()
const server = await zookeeperServer()
after(() => server.end())
const store = `zookeeper://app:secret@127.0.0.1:${server.port}/jobs?max-ttl=4s`
const env = { HOLDFAST_STORE: store }
const TTL = ['--ttl', '4s']

describe('zookeeper://', () => {
  test('run, ls, show, revoke and doctor', async () => {
    const doctor = await exerciseCommands(cli, env, TTL)
    assert.match(doctor, /^zookeeper at 127\.0\.0\.1:\d+/)
    assert.match(doctor, /warning: the password is sent unencrypted/)
    assert.doesNotMatch(doctor, /secret/)
  })

  test('after SIGKILL of holdfast, its command ends before the next one starts', () =>
    assertKillStopsCommand(cli, env, TTL))

  test('reports errors in one line without the password', async () => {
    const closedAddress = `127.0.0.1:${await freePort()}`
    const at = `127.0.0.1:${server.port}`
    for (const [args, code, expected] of [
      [['--store', store.replace(at, closedAddress)], 69, /ECONNREFUSED/],
      [['--store', store.replace(':secret', ':guessed')], 69, /permission denied.*user name and password/],
      [['--store', `${store}&tls=yes`], 69, /TLS/],
      [['--store', `${store}&tick=1`], 64, /unknown parameter "tick"/],
      [['--store', store, '--ttl', '10s'], 64, /--ttl must be between .* and 4s .*max-ttl=30s/],
      [['--store', store, '--store', store], 64, /already a quorum/],
      [['--store', store, '--trust-restart'], 64, /keeps its leases/],
      [['--store', store, '--min-hold', '1s'], 64, /--min-hold must be 0s/],
    ] as const) {
      const { code: got, stderr } = await cli.run([
        'run',
        ...(args.includes('--ttl' as never) ? [] : TTL),
        ...args,
        'k',
        '--',
        'true',
      ])
      assert.equal(got, code, stderr)
      assert.match(stderr, ONE_LINE)
      assert.match(stderr, expected)
      assert.doesNotMatch(stderr, /secret|guessed/)
    }
  })
})
