/** The CLI on a Redis Cluster. */
import assert from 'node:assert/strict'
import { existsSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { after, before, describe, test } from 'node:test'
import { type RedisCluster, redisCluster } from '../../../lab/torture/servers/redis-cluster.js'
import { cliFixture } from '../../support/cli/fixture.js'
import { until } from '../../support/waiting/until.js'

const cli = cliFixture()
/** A command that runs until the file `seen` exists. */
const WHEN_SEEN = 'touch "up-$HOLDFAST_KEY"; until [ -e seen ]; do sleep 0.1; done; echo "fence $HOLDFAST_FENCE"'
const PASSWORD = 's3cret@1/2'

describe('redis+cluster://', () => {
  let cluster: RedisCluster
  before(async () => {
    cluster = await redisCluster({ replicas: false, nodeTimeoutMs: 15_000, password: PASSWORD })
  })
  after(() => cluster.end())

  const url = ({ login = `:${encodeURIComponent(PASSWORD)}@`, scheme = 'redis+cluster' } = {}) =>
    `${scheme}://${login}${cluster.ports
      .slice(0, 2)
      .map((port) => `127.0.0.1:${port}`)
      .join(',')}?max-ttl=30s`
  const run = (store: string, key: string, ...command: string[]) =>
    cli.run(['run', '--ttl', '30s', '--trust-restart', '--wait', '20s', key, '--', ...command], {
      env: { HOLDFAST_STORE: store },
    })

  test('run, ls and show work across slots', async () => {
    const env = { HOLDFAST_STORE: url() }
    const names = ['a', 'b', 'c']
    const runs = Promise.all(names.map((name) => run(url(), name, 'sh', '-c', WHEN_SEEN)))
    await until('every command runs', async () => names.every((name) => existsSync(join(cli.directory, `up-${name}`))))
    const listed = await cli.run(['ls'], { env })
    for (const name of names) assert.match(listed.stdout, new RegExp(`^${name} `, 'm'))
    assert.equal(listed.code, 0, listed.stderr)
    const shown = await cli.run(['show', 'a'], { env })
    assert.equal(shown.code, 0, shown.stderr)
    writeFileSync(join(cli.directory, 'seen'), '')
    for (const { code, stdout, stderr } of [...(await runs), listed, shown]) {
      assert.equal(code, 0, stderr)
      assert.doesNotMatch(stdout + stderr, /s3cret/)
    }
    for (const { stdout } of await runs) assert.match(stdout, /^fence \d+\n$/)
  })

  test('errors exit with 69, 64 or 78 and do not reveal the password', async () => {
    for (const [store, code, message] of [
      [url({ login: ':s3cret@' }), 69, /redis cluster at .*authentication failed.*\(WRONGPASS/],
      [url({ login: '' }), 69, /redis cluster at .*authentication failed.*\(NOAUTH/],
      [url().replace('?', '/1?'), 64, /only one database/],
      [
        url()
          .replace(/,[^?]*/, '')
          .replace('redis+cluster', 'redis'),
        78,
        /is a Redis Cluster node .*redis\+cluster:\/\//,
      ],
    ] as const) {
      const { code: exit, stderr } = await run(store, 'k', 'true')
      assert.equal(exit, code, stderr)
      assert.match(stderr, message)
      assert.doesNotMatch(stderr, /s3cret/)
    }
  })
})
