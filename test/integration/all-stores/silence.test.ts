/** The core must recognise each store's own timeouts without reading their messages. */
import assert from 'node:assert/strict'
import { once } from 'node:events'
import { createServer } from 'node:net'
import { after, describe, test } from 'node:test'
import { connect } from '../../../src/connect/index.js'
import { silenceOf } from '../../../src/util/timeout-error.js'

async function listen(onSocket): Promise<string> {
  const server = createServer((socket) => onSocket(socket.on('error', () => {}).unref())).listen(0, '127.0.0.1')
  await once(server.unref(), 'listening')
  after(() => server.close())
  return `127.0.0.1:${server.address().port}`
}
const silent = await Promise.all([1, 2, 3].map(() => listen((socket) => socket.resume())))
const closing = await listen((socket) => socket.destroy())
const [host] = silent

describe('the failure of a first call', { concurrency: true }, () => {
  for (const [name, url, expected, heartbeat] of [
    ['Redis', `redis://${host}`, true],
    ['Redis in a thread', `redis://${host}`, true, 'thread'],
    ['Sentinel', `redis+sentinel://${host}/main`, true],
    ['Cluster', `redis+cluster://${host}`, true],
    ['a quorum', silent.map((each) => `redis://${each}`), true],
    ['PostgreSQL', `postgres://app@${host}/db?connect-timeout=1s`, true],
    ['MySQL', `mysql://app@${host}/db?connect-timeout=1s`, true],
    ['PostgreSQL session locks', `postgres://app@${host}/db?locks=session&connect-timeout=1s`, true],
    ['MySQL session locks', `mysql://app@${host}/db?locks=session&connect-timeout=1s`, true],
    ['etcd', `etcd://${host}`, true],
    ['ZooKeeper', `zookeeper://${host}`, true],
    ['a server that hangs up', `redis://${closing}`, false],
  ])
    test(name, async () => {
      await using leases = await connect(url, { ttlMs: 15_000, callTimeoutMs: 4_500, heartbeat })
      const error = await leases.inspect('k').then(assert.fail, (thrown) => thrown)
      assert.equal(silenceOf(error) !== undefined, expected, error.message)
      assert.equal(error.message.match(/connectTimeoutMs/g)?.[1], undefined, 'the remedy is named twice')
    })
})
