/** Client validation, and consistent behaviour across drivers, versions and client options. */

import assert from 'node:assert/strict'
import { createRequire } from 'node:module'
import { test } from 'node:test'
import { createLeases } from '../../../src/index.js'
import { type RedisClientLike, redisStore } from '../../../src/stores/redis.js'
import { type RedisContext, redisContext } from '../../support/redis/context.js'
import { ownerAt } from '../../support/redis/fixture.js'
import { redisServer } from '../../support/servers/redis.js'
import { CLIENTS, type ClientLibrary, type TestClient } from '../../support/servers/redis-clients.js'

const require = createRequire(import.meta.url)
const IOREDIS_MODULES = ['ioredis-5', 'ioredis'] as const
const unusedAddress = { host: '127.0.0.1', port: 1 }

/** Returns unsupported clients with their expected errors. None of them connects. */
function wrongClients(): [description: string, client: unknown, expected: RegExp][] {
  const redis4 = { duplicate() {}, sendCommand() {}, connect() {}, isReady: false, isOpen: false, options: {} }
  const cluster = /a Redis Cluster client that does not expose its options.*node-redis 5 or later$/
  const sentinel = /a createSentinel\(\) client, .* redisStore\(redisSentinel\(createClient, options\)\)/
  const old = Object.assign(Object.create({ call() {}, duplicate() {}, connect() {} }), { status: 'wait' })
  old.options = { ...unusedAddress, dropBufferSupport: false }
  return [
    ['undefined', undefined, /but got undefined$/],
    ['null', null, /but got null$/],
    ['a host', 'localhost', /but got string$/],
    ['a class', require('ioredis').Redis, /but got function$/],
    ['a promise', Promise.resolve({}), /but got a promise; await it first$/],
    ['options', { ...unusedAddress }, /an object without duplicate\(\)\. If you/],
    ['a module', require('redis'), /an object without duplicate\(\)\. If you/],
    ['a multi', require('redis').createClient().multi(), /an object without duplicate\(\)\. If you/],
    ['something else with duplicate()', { duplicate() {} }, /an unrecognized object/],
    ['redis 3, by its shape', { duplicate() {}, send_command() {}, connected: true }, /node-redis 4 and older/],
    ['ioredis-mock, by its shape', { duplicate() {}, shaScripts: {}, keyData: '' }, /ioredis-mock.*holdfast\/testing/],
    ['ioredis 4, by its shape', old, /ioredis 4 or older$/],
    ...IOREDIS_MODULES.map((module): [string, unknown, RegExp] => {
      const { Redis } = require(module)
      const client = new Redis({ sentinels: [unusedAddress], name: 'm', role: 'slave', lazyConnect: true })
      return [`${module} for replicas`, client, /a client for replicas \(role: 'slave'\)/]
    }),
    ['redis 4, by its shape', redis4, /node-redis 4; run "npm install redis@latest"$/],
    ['a cluster of redis 4, by its shape', { duplicate() {}, slots: [] }, cluster],
    ...['redis-5', 'redis'].map((module): [string, unknown, RegExp] => {
      const made = require(module).createSentinel({ name: 'm', sentinelRootNodes: [unusedAddress] })
      return [`sentinel of ${module}`, made, sentinel]
    }),
  ]
}

test('B016: redisStore rejects an unsupported client and lists the supported ones', () => {
  for (const [description, client, expected] of wrongClients()) {
    assert.throws(
      () => redisStore(client as RedisClientLike),
      (error) => {
        assert.ok(error instanceof TypeError, description)
        assert.match(
          error.message,
          /^redisStore: client must be an ioredis \(5 .* node-redis \(5 .*but got /,
          description,
        )
        assert.match(error.message, expected, description)
        return true
      },
    )
  }
})

for (const library of CLIENTS) {
  test(`B016: ${library.name}: accepts an unconnected, connected, closed or duplicated client`, async (t) => {
    const redis = await redisContext(t)
    const unconnected = await library.open({ port: redis.server.port, connect: false, also: { lazyConnect: true } })
    const connected = await library.open({ port: redis.server.port })
    const closed = await library.open({ port: redis.server.port })
    library.close(closed)
    const duplicate = unconnected.duplicate()
    for (const client of [unconnected, connected, closed, duplicate]) {
      const store = redisStore(client, { trustRestart: true })
      redis.atEnd(() => store.close())
      redis.atEnd(() => library.close(client))
      const leases = createLeases(store, { ttlMs: 30_000 })
      const lease = await leases.tryAcquire('k')
      assert.ok(lease)
      assert.equal(await lease.release(), 'released')
    }
  })

  test(`B016: ${library.name}: reports an unreachable server as unavailable`, async (t) => {
    const server = await redisServer()
    await server.end()
    const client = await library.open({ port: server.port, connect: false, also: { lazyConnect: true } })
    const leases = createLeases(redisStore(client), { ttlMs: 30_000 })
    t.after(() => leases.close())
    await assert.rejects(leases.tryAcquire('k'), { code: 'ERR_LEASE_UNAVAILABLE', message: /ECONNREFUSED/ })
    library.close(client)
  })
}

interface Setting {
  readonly description: string
  readonly also?: Record<string, unknown>
  /** Wraps the client before it is passed to the store. */
  readonly view?: (client: TestClient) => TestClient
}

const IOREDIS_SETTINGS: Setting[] = [
  { description: 'stringNumbers', also: { stringNumbers: true } },
  { description: 'keyPrefix', also: { keyPrefix: 'app:' } },
  { description: 'a 1 ms commandTimeout', also: { commandTimeout: 1 } },
  { description: 'auto-pipelining', also: { enableAutoPipelining: true, autoPipeliningIgnoredCommands: [] } },
  {
    description: 'resending, without limit',
    also: { autoResendUnfulfilledCommands: true, maxRetriesPerRequest: null },
  },
  { description: 'READONLY connections', also: { readOnly: true } },
  { description: 'custom scripts', also: { scripts: { evalsha: { lua: 'return 1', numberOfKeys: 0 } } } },
]

const RESP3: Setting[] = [
  { description: 'RESP2', also: { protocol: 2 } },
  { description: 'RESP3', also: { protocol: 3 } },
  { description: 'RESP3 with native reply types', also: { protocol: 3, replyMapping: 'resp3', stringNumbers: true } },
]

/** Returns the driver's RESP type codes. */
const types = (module: string) => require(module).RESP_TYPES as Record<string, number>

function asBytes(module: string): Record<number, unknown> {
  const { SIMPLE_STRING = 0, BLOB_STRING = 0, VERBATIM_STRING = 0, NUMBER = 0, MAP = 0 } = types(module)
  return { [SIMPLE_STRING]: Buffer, [BLOB_STRING]: Buffer, [VERBATIM_STRING]: Buffer, [NUMBER]: String, [MAP]: Array }
}

const nodeRedis = (module: 'redis-5' | 'redis'): Setting[] => [
  ...[2, 3].flatMap((RESP): Setting[] => [
    { description: `RESP${RESP}`, also: { RESP } },
    {
      description: `RESP${RESP}, everything mapped to bytes and texts`,
      also: { RESP, commandOptions: { typeMapping: asBytes(module) } },
    },
    {
      description: `RESP${RESP}, a view of the client with mapped types`,
      also: { RESP },
      // biome-ignore lint/suspicious/noExplicitAny: four versions of two libraries share no type
      view: (client) => (client as any).withTypeMapping(asBytes(module)),
    },
  ]),
  { description: 'a readonly client', also: { readonly: true } },
  { description: 'a queue of one command', also: { commandsQueueMaxLength: 1 } },
  { description: 'frequent pings', also: { pingInterval: 5 } },
]

const SETTINGS: Record<ClientLibrary['name'], Setting[]> = {
  'ioredis 5': IOREDIS_SETTINGS,
  'ioredis 6': [...IOREDIS_SETTINGS, ...RESP3],
  'node-redis 5': nodeRedis('redis-5'),
  'node-redis 6': nodeRedis('redis'),
}

/** Command names in both cases, because reply transformers are case-sensitive. */
const NAMES = ['INFO', 'info', 'EVALSHA', 'EVAL', 'evalsha', 'eval']

/** Fence counter values that a double cannot represent, up to far beyond 2^63. */
const COUNTERS = ['9007199254740993', '9223372036854775807', '9999999999999999999', '123456789012345678901234567890']

/** Exercises every operation and its outcomes on one key. */
async function checkAllOperations(
  redis: RedisContext,
  library: ClientLibrary,
  { also = {}, view = (c) => c }: Setting,
) {
  const client = await library.open({ port: redis.server.port, connect: false, also: { lazyConnect: true, ...also } })
  const store = redisStore(view(client), { trustRestart: true, prefix: 'holdfast' })
  const [ours, others] = [
    createLeases(store, { ttlMs: 30_000 }),
    createLeases(store, { ttlMs: 30_000, label: 'others' }),
  ]
  try {
    for (const counter of COUNTERS) {
      await redis.server.send('SET', 'holdfast:fence', counter)
      const lease = await ours.acquire('k', { heartbeat: false, label: 'ours' })
      assert.equal(lease.fence, BigInt(counter) + 1n)
      assert.equal(await ownerAt(redis.server, 'k'), lease.owner)
      assert.equal(await others.tryAcquire('k'), null, 'held by us')
      await assert.rejects(others.acquire('k', { waitMs: 0 }), { code: 'ERR_LEASE_HELD', holder: 'ours' })
      await lease.renew()
      const holding = await others.inspect('k')
      assert.deepEqual([holding?.fence, holding?.state, holding?.label], [lease.fence, 'held', 'ours'])
      assert.ok((holding?.remainingMs ?? 0) > 0)
      const listed = []
      for await (const each of others.list('k')) listed.push(each.fence)
      assert.deepEqual(listed, [lease.fence])

      assert.equal((await others.revoke('k')).kind, 'refusing')
      await assert.rejects(lease.renew(), { code: 'ERR_LEASE_LOST', reason: 'revoked' })
      assert.equal((await others.revoke('k', { force: true })).kind, 'freed')
      assert.equal((await others.revoke('k')).kind, 'absent')
      const next = await others.acquire('k')
      assert.ok(next.fence > lease.fence)
      assert.equal(await lease.release(), 'lost')
      assert.equal(await next.release(), 'released')
      assert.equal(await ownerAt(redis.server, 'k'), null)
    }
  } finally {
    await Promise.all([ours.close(), others.close()])
    library.close(client)
  }
}

for (const library of CLIENTS) {
  test(`B107: ${library.name}: client options do not change the result of any operation`, async (t) => {
    const redis = await redisContext(t)
    for (const setting of [{ description: 'defaults' }, ...SETTINGS[library.name]])
      await t.test(setting.description, () => checkAllOperations(redis, library, setting))
  })
}

for (const module of ['ioredis-5', 'ioredis']) {
  test(`B107: ${module}: a global reply transformer causes an error, never a false grant`, async (t) => {
    const redis = await redisContext(t)
    const { Redis, Command } = require(module)
    const client = new Redis({ port: redis.server.port, lazyConnect: true })
    const leases = createLeases(redisStore(client, { trustRestart: true }), { ttlMs: 30_000 })
    redis.atEnd(() => leases.close())
    const lease = await leases.acquire('held', { heartbeat: false })
    const transformers = Command._transformer.reply
    t.after(() => {
      for (const name of NAMES) delete transformers[name]
    })
    for (const rewritten of [1, true, 'OK', null, undefined, ['ok'], ['g', '7'], Buffer.from('ok'), {}]) {
      for (const name of NAMES) Command.setReplyTransformer(name, () => rewritten)
      // On an established connection, replies bypass the driver.
      await lease.renew()
      assert.ok(lease.held)
      const fresh = createLeases(redisStore(client, { trustRestart: true }), { ttlMs: 30_000 })
      await assert.rejects(fresh.tryAcquire('k'), { code: 'ERR_LEASE_UNAVAILABLE' }, String(rewritten))
      await fresh.close()
    }
    for (const name of NAMES) delete transformers[name]
    assert.equal(await lease.release(), 'released')
  })
}
