/** A sentinel or a Cluster node answers, but announces a master that does not, as happens with Redis in Docker. */
import assert from 'node:assert/strict'
import { once } from 'node:events'
import { createServer } from 'node:net'
import { after, describe, test } from 'node:test'
import { redisCluster } from '../../../lab/torture/servers/redis-cluster.js'
import { sentinelSet } from '../../../lab/torture/servers/redis-sentinel.js'
import { connect } from '../../../src/connect/index.js'
import { isolatedTest } from '../../support/cli/fixture.js'
import { until } from '../../support/waiting/until.js'

const silent = createServer((socket) =>
  socket
    .resume()
    .unref()
    .on('error', () => {}),
).listen(0, '127.0.0.1')
await once(silent, 'listening')
const { port } = silent.address()
const [set, cluster] = await Promise.all([sentinelSet(), redisCluster({ masters: 1, replicas: false })])
after(() => Promise.all([set.end(), cluster.end(), silent.close()]))

const [[sentinel], [node]] = [set.sentinels, cluster.servers]
await sentinel.send('SENTINEL', 'MONITOR', 'hidden', '127.0.0.1', port, 2)
await node.send('CONFIG', 'SET', 'cluster-announce-port', port, 'cluster-announce-ip', '127.0.0.1')
await until('the node announces the port', async () => `${await node.send('CLUSTER', 'SLOTS')}`.includes(`,${port},`))

for (const [title, url, announcer] of [
  ['Sentinel', `redis+sentinel://127.0.0.1:${sentinel.port}/hidden`, 'the sentinels'],
  ['Cluster', `redis+cluster://127.0.0.1:${node.port}`, `the node 127.0.0.1:${node.port}`],
])
  describe(`${title}: the error names the silent address and who announced it`, { concurrency: true }, () => {
    const isExplained = ({ message }) => {
      assert.match(
        message,
        new RegExp(`127.0.0.1:${port}, which ${announcer} announced.*natMap.*err_lease_unavailable`),
      )
      assert.doesNotMatch(message, /wake up/)
      return true
    }
    const run = (leases) => leases.run('k', () => assert.fail('the work ran'))

    for (const [when, query, options, call = run] of [
      ["the call's timeout expires", '', { callTimeoutMs: 4_000 }],
      ['the connection times out first', '?connect-timeout=4s&max-ttl=30s', { ttlMs: 30_000, callTimeoutMs: 14_000 }],
      ['the store is given time to wake up', '?connect-timeout=4s', {}],
      ['the store is on the heartbeat thread', '', { callTimeoutMs: 1_500, heartbeat: 'thread' }],
      ['check() gives up', '', {}, (leases) => leases.check({ timeoutMs: 4_000 })],
    ])
      test(when, async () => {
        await using leases = await connect(url + query, { ...options, onWarning() {} })
        await assert.rejects(call(leases), isExplained)
      })

    isolatedTest('holdfast run gives up', async (cli) => {
      const { code, stderr } = await cli.run([
        'run',
        '--ttl',
        '30s',
        '--store',
        `${url}?max-ttl=30s`,
        'k',
        '--',
        'true',
      ])
      assert.equal(code, 69, stderr)
      isExplained({ message: stderr })
    })
  })
