import assert from 'node:assert/strict'
import { after, test } from 'node:test'
import { createClient, createClientPool, createCluster, createSentinel } from 'redis'
import { redisGuard } from '../../../src/fencing/index.js'
import { StaleFenceError } from '../../../src/index.js'
import { redisServer } from '../../support/servers/redis.js'

const server = await redisServer()
after(() => server.end())

test('every kind of node-redis client is refused if it has a keyPrefix', () => {
  const keyPrefix = 'app:'
  for (const client of [
    createClient({ url: server.url(), keyPrefix }),
    createClientPool({ url: server.url(), keyPrefix }),
    createCluster({ rootNodes: [], keyPrefix }),
    createSentinel({ name: 'main', sentinelRootNodes: [], keyPrefix }),
  ])
    assert.throws(() => redisGuard(client), { name: 'TypeError', message: /keyPrefix "app:".*fenceKey.*KEY is/ })
})

for (const [options, stored] of [
  [{}, 'holdfast:guard:{job}'],
  [{ resource: 'balance' }, 'holdfast:guard:{balance}'],
  [{ fenceKey: 'token' }, 'token'],
] as const)
  test(`the advice keeps the token that a client with a prefix has stored as ${stored}`, async (t) => {
    const prefixed = await createClient({ url: server.url(), keyPrefix: 'app:' }).connect()
    const plain = await createClient({ url: server.url() }).connect()
    t.after(() => [prefixed, plain].map((client) => client.destroy()))
    await prefixed.eval("redis.call('HSET', KEYS[1], 'fence', '5', 'scope', '')", { keys: [stored] })
    const { message } = await (async () => redisGuard(prefixed, options))().catch((error) => error)
    const fenceKey = /set fenceKey to "(.*)"/.exec(message)[1].replace('KEY', 'job')
    const guard = redisGuard(plain, { ...options, fenceKey })
    await guard.write({ key: 'job', fence: 5n }, ['SET', 'app:balance', stored])
    await assert.rejects(redisGuard(plain, { fenceKey }).advance({ key: 'job', fence: 4n }), StaleFenceError)
    assert.deepEqual([await prefixed.get('balance'), fenceKey], [stored, `app:${stored}`])
  })
