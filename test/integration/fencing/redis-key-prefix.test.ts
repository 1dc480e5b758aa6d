import assert from 'node:assert/strict'
import { after, test } from 'node:test'
import { createClient, createClientPool, createCluster, createSentinel } from 'redis'
import { redisGuard } from '../../../src/fencing/index.js'
import { redisServer } from '../../support/servers/redis.js'

const LEASE = { key: 'job', fence: 1n }
const server = await redisServer()
after(() => server.end())

for (const [name, create] of Object.entries({ client: createClient, pool: createClientPool }))
  test(`a node-redis ${name} with a keyPrefix gets one warning, unless it uses full names`, async (t) => {
    const { mock } = t.mock.method(process, 'emitWarning', () => {})
    const client = create({ url: server.url(), keyPrefix: `${name}:` })
    await client.connect()
    t.after(() => client.destroy())
    const key = `${name}:balance`
    await redisGuard(client).advance(LEASE)
    await redisGuard(client).write(LEASE, ['SET', key, 1], ['INCR', Buffer.from(key)], ['publish', 'news', 1], ['TIME'])
    assert.equal(await client.get('balance'), '2')
    assert.equal(mock.callCount(), 0)
    for (const value of [3, 4]) await redisGuard(client).write(LEASE, ['INCR', key], ['SET', 'balance', value])
    assert.deepEqual(
      mock.calls.map((call) => call.arguments[1].code),
      ['HOLDFAST_REDIS_KEY_PREFIX'],
    )
    assert.equal(await server.send('GET', 'balance'), '4')
    assert.equal(await client.hGet('holdfast:guard:{job}', 'fence'), '1')
  })

test('the prefixes of Cluster and Sentinel clients are read too', async (t) => {
  const { mock } = t.mock.method(process, 'emitWarning', () => {})
  for (const client of [
    createCluster({ rootNodes: [], keyPrefix: 'cluster:' }),
    createSentinel({ name: 'main', sentinelRootNodes: [], keyPrefix: 'sentinel:' }),
  ])
    await redisGuard(Object.assign(client, { eval: () => [1] })).write(LEASE, ['SET', 'balance', 1])
  assert.deepEqual(
    mock.calls.map((call) => call.arguments[0].split('"')[1]),
    ['cluster:', 'sentinel:'],
  )
})
