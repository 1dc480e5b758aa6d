import assert from 'node:assert/strict'
import { after, before, describe, test } from 'node:test'
import { Redis } from 'ioredis'
import { Redis as Valkey } from 'iovalkey'
import { createClient } from 'redis'
import { type RedisGuardClient, redisGuard } from '../../../src/fencing/index.js'
import { FenceScopeError, StaleFenceError } from '../../../src/index.js'
import { checkTakeovers, through } from '../../support/fencing/takeovers.js'
import { type RedisServer, redisServer } from '../../support/servers/redis.js'

const HIGHEST = 2n ** 63n - 1n
const lease = (fence: bigint, scope = '') => ({ key: 'job', fence, scope })

describe('redisGuard', () => {
  let server: RedisServer
  before(async () => {
    server = await redisServer()
  })
  after(() => server.end())

  const clients: Record<string, () => Promise<{ client: RedisGuardClient; end(): unknown }>> = {
    async ioredis() {
      const client = new Redis(server.url())
      return { client, end: () => client.disconnect() }
    },
    async iovalkey() {
      const client = new Valkey(server.url())
      return { client, end: () => client.disconnect() }
    },
    async 'node-redis'() {
      const client = createClient({ url: server.url() })
      await client.connect()
      return { client, end: () => client.destroy() }
    },
  }

  for (const [name, open] of Object.entries(clients)) {
    test(`${name}: a rival before each request`, async (t) => {
      const { client, end } = await open()
      t.after(end)
      for (const option of ['resource', 'fenceKey']) {
        await checkTakeovers((gate, id) => {
          const [gated, rival] = [through(gate, client, 'eval'), client].map((each) => {
            const { advance, write } = redisGuard(each, { [option]: `fence ${id}` })
            return { advance, write: (lease, value) => write(lease, ['DEL', id], ['APPEND', id, value]) }
          })
          return { gated, rival, read: () => server.send('GET', `${id}`) }
        })
      }
    })

    test(`${name}: returns the replies, and rejects stale tokens and other scopes`, async () => {
      const { client, end } = await open()
      const guard = redisGuard(client, { resource: name })
      await guard.advance(lease(5n))
      const replies = await guard.write(
        lease(5n),
        ['SET', 'report', 'a b'],
        ['GET', 'nothing'],
        ['INCRBY', `n ${name}`, 7n],
        ['GET', 'report'],
      )
      assert.deepEqual(replies.slice(1), [null, 7, 'a b'])
      await assert.rejects(guard.write(lease(4n), ['SET', 'report', 'late']), (error) => {
        assert.ok(error instanceof StaleFenceError)
        assert.deepEqual([error.resource, error.presented, error.current], [name, 4n, 5n])
        return true
      })
      await assert.rejects(guard.write(lease(9n, 'eu'), ['SET', 'report', 'late']), FenceScopeError)
      await assert.rejects(guard.advance({ key: 'other', fence: 4n }), { otherKey: 'job', message: /"other".*"job"/ })
      assert.equal(await server.send('GET', 'report'), 'a b')
      await end()
    })
  }

  test('a client whose eval() takes other parameters is refused, and writes nothing', async (t) => {
    const client = new Redis(server.url())
    t.after(() => client.disconnect())
    const others = {
      positional: (...args) => client.call('EVAL', ...args),
      arrays: (script, keys, args) => client.eval(script, keys.length, ...keys, ...args),
      'other names': (script, { KEYS = [], ARGV = [] }) => client.eval(script, KEYS.length, ...KEYS, ...ARGV),
      'script only': (script) => client.call('EVAL', script),
      callbacks: () => true,
    }
    const refusal = { name: 'TypeError', message: /^redisGuard: client must be.*eval\(script, { keys, arguments }\)/ }
    for (const [name, run] of Object.entries(others)) {
      const guard = redisGuard({ eval: run }, { resource: 'other' })
      await assert.rejects(guard.advance(lease(1n)), refusal, name)
      await assert.rejects(guard.write(lease(1n), ['SET', 'other', 'x']), refusal, name)
    }
    assert.equal(await server.send('EXISTS', 'other', 'holdfast:guard:{other}'), 0)
  })

  test('an object with the eval() of node-redis works, and keeps its own errors', async (t) => {
    const client = new Redis(server.url())
    t.after(() => client.disconnect())
    const adapter = { eval: (script, { keys, arguments: args }) => client.eval(script, keys.length, ...keys, ...args) }
    const guard = redisGuard(adapter, { resource: 'adapted' })
    assert.deepEqual(await guard.write(lease(2n), ['SET', 'adapted', 'text']), ['OK'])
    await assert.rejects(guard.advance(lease(1n)), StaleFenceError)
    await assert.rejects(guard.write(lease(2n), ['INCR', 'adapted']), { name: 'ReplyError', message: /not an integer/ })
    const outage = new TypeError('fetch failed', { cause: new Error('ECONNRESET') })
    await assert.rejects(redisGuard({ eval: () => Promise.reject(outage) }).advance(lease(1n)), outage)
  })

  test('tokens are exact up to 2^63 - 1', async () => {
    const client = new Redis(server.url())
    const guard = redisGuard(client, { resource: 'exact', ceiling: HIGHEST })
    for (const fence of [9n, 10n, 2n ** 53n - 1n, 2n ** 53n, 2n ** 53n + 1n, HIGHEST - 1n, HIGHEST]) {
      await guard.advance(lease(fence))
      await assert.rejects(guard.advance(lease(fence - 1n)), { current: fence })
    }
    client.disconnect()
  })

  test('rejects invalid arguments before writing anything', async () => {
    const client = new Redis(server.url())
    const guard = redisGuard(client, { resource: 'wrong' })
    for (const command of [[], 'GET a', ['SET', 'a', null], ['SET', 'a', Number.NaN], ['SET', 'a', {}]])
      await assert.rejects(guard.write(lease(1n), command as never), TypeError)
    assert.equal(await server.send('EXISTS', 'holdfast:guard:{wrong}'), 0)
    await assert.rejects(guard.write(lease(1n), ['DEL', ...Array.from({ length: 7_000 }, String)]), RangeError)
    assert.equal(await server.send('EXISTS', 'holdfast:guard:{wrong}'), 0)
    assert.throws(() => redisGuard({} as never), TypeError)
    // The prefix would apply to the fence key but not to the data keys.
    const prefixed = new Redis(server.url(), { keyPrefix: 'app:', lazyConnect: true })
    assert.throws(() => redisGuard(prefixed), /keyPrefix/)
    client.disconnect()
  })
})
