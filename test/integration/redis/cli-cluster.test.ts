/** The command on a Redis Cluster. */
import assert from 'node:assert/strict'
import { writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { after, before, describe, test } from 'node:test'
import { bench } from '../../support/cli.js'
import { type RedisCluster, redisCluster } from '../../support/servers/redis-cluster.js'
import { until } from '../../support/until.js'

const cli = bench()
/** A command that runs until it was seen. */
const WHEN_SEEN = 'until [ -e seen ]; do sleep 0.1; done; echo "fence $HOLDFAST_FENCE"'
const PASSWORD = 'geheim@1/2'

describe('redis+cluster://', () => {
  let cluster: RedisCluster
  before(async () => {
    cluster = await redisCluster({ replicas: false, password: PASSWORD })
  })
  after(() => cluster.end())

  const url = ({ login = `:${encodeURIComponent(PASSWORD)}@`, scheme = 'redis+cluster' } = {}) =>
    `${scheme}://${login}${cluster.ports
      .slice(0, 2)
      .map((port) => `127.0.0.1:${port}`)
      .join(',')}?max-ttl=3s`
  const run = (store: string, key: string, ...command: string[]) =>
    cli.run(['run', '--ttl', '3s', '--wait', '20s', key, '--', ...command], { env: { HOLDFAST_STORE: store } })

  test('run, and meanwhile ls and show, wherever the keys lie', async () => {
    // A question may take a sixth of the TTL, and these connect to every node.
    const env = { HOLDFAST_STORE: url().replace('3s', '30s') }
    const names = ['a', 'b', 'c', 'd', 'e']
    const runs = Promise.all(names.map((name) => run(url(), name, 'sh', '-c', WHEN_SEEN)))
    let listed = { code: 0, stdout: '', stderr: '' } as Awaited<ReturnType<typeof cli.run>>
    // A young server grants nothing for a while.
    await until('all of them are listed', async () => {
      listed = await cli.run(['ls'], { env })
      return listed.code !== 0 || names.every((name) => listed.stdout.includes(`${name} `))
    })
    assert.equal(listed.code, 0, listed.stderr)
    const shown = await cli.run(['show', 'a'], { env })
    assert.equal(shown.code, 0, shown.stderr)
    writeFileSync(join(cli.folder, 'seen'), '')
    for (const { code, stdout, stderr } of [...(await runs), listed, shown]) {
      assert.equal(code, 0, stderr)
      assert.doesNotMatch(stdout + stderr, /geheim/)
    }
    for (const { stdout } of await runs) assert.match(stdout, /^fence \d+\n$/)
  })

  test('what is wrong is 69, 64 or 78, without a password', async () => {
    for (const [store, code, said] of [
      [url({ login: ':geheim@' }), 69, /redis cluster at .*the user name or the password is wrong \(WRONGPASS/],
      [url({ login: '' }), 69, /redis cluster at .*it wants a password \(NOAUTH/],
      [url().replace('?', '/1?'), 64, /nothing may follow the hosts: a cluster has one database/],
      [
        url()
          .replace(/,[^?]*/, '')
          .replace('redis+cluster', 'redis'),
        78,
        /is a node of a Redis Cluster .*redis\+cluster:\/\//,
      ],
    ] as const) {
      const { code: exit, stderr } = await run(store, 'k', 'true')
      assert.equal(exit, code, stderr)
      assert.match(stderr, said)
      assert.doesNotMatch(stderr, /geheim/)
    }
  })
})
