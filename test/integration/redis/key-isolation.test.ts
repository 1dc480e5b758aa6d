/** Key encoding, and isolation from other data on the same server. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import type { Lease, Leases } from '../../../src/index.js'
import { KeySpace } from '../../../src/stores/redis/keys.js'
import { redisStore } from '../../../src/stores/redis.js'
import { type RedisContext, redisContext } from '../../support/redis/context.js'
import type { RedisServer } from '../../support/servers/redis.js'
import { CLIENTS } from '../../support/servers/redis-clients.js'

const LEASE_PREFIX = 'holdfast:lease:default:'

/** A value of each Redis type, and strings that resemble a lease. */
const FOREIGN: Record<string, (key: string) => (string | number)[]> = {
  hash: (key) => ['HSET', key, 'total', 7],
  list: (key) => ['RPUSH', key, 'a', 'b'],
  set: (key) => ['SADD', key, 'a'],
  'sorted set': (key) => ['ZADD', key, 1, 'a'],
  stream: (key) => ['XADD', key, '1-1', 'a', 'b'],
  number: (key) => ['SET', key, 7],
  'empty text': (key) => ['SET', key, ''],
  bitmap: (key) => ['SETBIT', key, 7, 1],
  'a lease of another version': (key) => ['SET', key, 'hf2 owner 7 h 1 -'],
  'a token of another library': (key) => ['SET', key, '3e2f1a', 'PX', 60_000],
}

const contents = (server: RedisServer, key: string) =>
  server.send('EVAL', `return redis.sha1hex(redis.call('DUMP', KEYS[1]))`, 1, key)

test('B017: a lease does not affect application data with the same name', async (t) => {
  const redis = await redisContext(t)
  for (const [type, write] of Object.entries(FOREIGN)) {
    const leases = await redis.leases()
    await redis.server.send(...write(`order:${type}`))
    const before = await contents(redis.server, `order:${type}`)
    const lease = await leases.acquire(`order:${type}`)
    await lease.renew()
    assert.equal(await lease.release(), 'released')
    assert.equal(await contents(redis.server, `order:${type}`), before)
  }
})

test('B017: foreign data in a lease key is reported by every call and left unchanged', async (t) => {
  // Concurrently, because each release is retried until it times out.
  await Promise.all(
    Object.entries(FOREIGN).map(async ([type, write]) => {
      const redis = await redisContext(t)
      const leases = await redis.leases({}, { callTimeoutMs: 1_500 })
      const lease = await leases.acquire('k', { heartbeat: false })
      await redis.server.send('DEL', `${LEASE_PREFIX}k`)
      await redis.server.send(...write(`${LEASE_PREFIX}k`))
      const before = await contents(redis.server, `${LEASE_PREFIX}k`)
      const calls = {
        acquire: leases.acquire('k', { waitMs: 50 }),
        renew: lease.renew(),
        inspect: leases.inspect('k'),
        revoke: leases.revoke('k'),
        'revoke by force': leases.revoke('k', { force: true }),
      }
      const message = new RegExp(`key "${LEASE_PREFIX}k" does not contain a valid lease`)
      await Promise.all(
        Object.entries(calls).map(([description, call]) =>
          assert.rejects(call, { code: 'ERR_LEASE_UNAVAILABLE', message }, `${type}: ${description}`),
        ),
      )
      assert.ok(lease.held, 'a failed renewal must not end the lease')
      await lease.release()
      const listed = []
      for await (const { key } of leases.list()) listed.push(key)
      assert.deepEqual(listed, [], 'list() must skip the key')
      assert.equal(await contents(redis.server, `${LEASE_PREFIX}k`), before, type)
      await redis.server.send('DEL', `${LEASE_PREFIX}k`)
      await leases.close()
    }),
  )
})

test('B017: foreign data in the fence counter is reported and left unchanged', async (t) => {
  const redis = await redisContext(t)
  for (const [type, write] of Object.entries(FOREIGN)) {
    if (type === 'number') continue
    const leases = await redis.leases()
    await redis.server.send('DEL', 'holdfast:fence')
    await redis.server.send(...write('holdfast:fence'))
    const before = await contents(redis.server, 'holdfast:fence')
    await assert.rejects(leases.tryAcquire('k'), {
      code: 'ERR_LEASE_UNAVAILABLE',
      message: /key "holdfast:fence" does not contain a valid fence counter/,
    })
    assert.equal(await contents(redis.server, 'holdfast:fence'), before, type)
    assert.equal(await redis.server.send('EXISTS', `${LEASE_PREFIX}k`), 0)
  }
})

test('B068 B145: leases conflict only within the same prefix, namespace and database', async (t) => {
  const redis = await redisContext(t)
  const at = (prefix: string | undefined, namespace: string, database = 0) =>
    redis.leases({ ...(prefix && { store: { prefix } }), client: { database } }, { namespace })
  const apart = [
    await at(undefined, 'default'),
    await at('app', 'default'),
    await at('app:leases', 'default'),
    await at('app', 'lease:default'),
    await at('app', 'default', 3),
  ]
  const held = await Promise.all(apart.map((leases) => leases.tryAcquire('k')))
  assert.ok(held.every((lease) => lease !== null))
  assert.equal(await (await at('app', 'default')).tryAcquire('k'), null)
  assert.equal(await (await at('app', 'default', 3)).tryAcquire('k'), null)
  assert.equal(await redis.server.send('EXISTS', 'app:lease:default:k', 'app:lease:lease%3Adefault:k'), 2)
  // Pub/Sub spans databases, but a revocation in another database only triggers a renewal.
  assert.equal((await (apart[4] as Leases).revoke('k', { force: true })).kind, 'freed')
  await held[1]?.renew()
  assert.ok(held[1]?.held)
  await Promise.all(held.map((lease) => lease?.release()))
})

test('B068: a prefix is text of 1 to 64 bytes without braces', () => {
  const { duplicate: _, ...nothing } = { duplicate: 0 }
  const client = {
    ...nothing,
    duplicate() {},
    sendCommand() {},
    isReady: false,
    isOpen: false,
    connect() {},
    destroy() {},
    options: {},
  }
  for (const prefix of ['', 'x'.repeat(65), '{a}', '€'.repeat(22), '\ud800', 'a\nb', '\u0085'])
    assert.throws(() => redisStore(client, { prefix }), { name: 'RangeError', message: /^prefix must be / })
  assert.throws(() => redisStore(client, { prefix: 7 as never }), TypeError)
  for (const prefix of ['a', ':', 'x'.repeat(64), '€'.repeat(21)]) assert.ok(redisStore(client, { prefix }))
})

for (const library of CLIENTS.filter(({ name }) => name.startsWith('ioredis'))) {
  test(`B068: ${library.name}: applications with different keyPrefix exclude each other`, async (t) => {
    const redis = await redisContext(t)
    const at = (keyPrefix: string) =>
      redis.leases({ library, store: { prefix: 'holdfast' }, client: { also: { keyPrefix } } }, { label: keyPrefix })
    const [one, two] = [await at('one:'), await at('two:')]
    const lease = await one.acquire('k')
    await assert.rejects(two.acquire('k', { waitMs: 0 }), { code: 'ERR_LEASE_HELD', holder: 'one:' })
    const waiting = two.acquire('k', { waitMs: 5000 })
    assert.equal(await lease.release(), 'released')
    const next = await waiting
    assert.ok(next.fence > lease.fence)
    const keys = (await redis.server.send('KEYS', '*')) as string[]
    assert.deepEqual(keys.sort(), ['holdfast:clients', 'holdfast:fence', `${LEASE_PREFIX}k`])
    await next.release()
  })
}

test('B132: 20,000 names with special characters encode to distinct keys and decode again', () => {
  const space = new KeySpace('holdfast')
  const pieces = ['a', 'A', ':', '%', '{', '}', '%3A', '%25', '/', '😀', ' ', '\u0000']
  const text = (n: number) => {
    let out = ''
    for (let rest = n; rest > 0; rest = Math.floor(rest / pieces.length)) out += pieces[rest % pieces.length]
    return out
  }
  const keys = new Set<string>()
  for (let n = 1; n <= 20_000; n++) {
    // Vary both the namespace and the name.
    const [namespace, name] = [text(n % 97), text(Math.floor(n / 97) * 97 + 1 + n)]
    keys.add(JSON.stringify([namespace, name]))
  }
  const different = [...keys].map((each) => JSON.parse(each) as [string, string])
  assert.ok(different.length > 19_000)
  const lease = different.map(([namespace, name]) => space.lease({ namespace, name }))
  assert.equal(new Set(lease).size, different.length)
  for (const key of [space.counter.value, space.counter.durableSince, space.revoked]) assert.ok(!lease.includes(key))
  for (const [i, [namespace, name]] of different.entries())
    assert.equal(space.decodeName({ kind: 'lease', namespace, text: '' }, lease[i] as string), name)
})

/** Holds all keys at once and checks that each is listed under its own name. Returns a function to release them. */
async function assertDistinctKeys(redis: RedisContext, keys: readonly string[]): Promise<() => Promise<void>> {
  const [ours, others] = [await redis.leases({}, { ttlMs: 20_000 }), await redis.leases()]
  const held: (Lease | null)[] = []
  for (const key of keys) {
    held.push(await ours.tryAcquire(key))
    assert.ok(held.at(-1), `${JSON.stringify(key)} must not be another key`)
    assert.equal((await others.inspect(key))?.key, key)
    assert.equal(await others.tryAcquire(key), null)
  }
  const listed = []
  for await (const { key } of others.list()) listed.push(key)
  assert.deepEqual(listed, [...keys].sort())
  return async () => void (await Promise.all(held.map((lease) => lease?.release())))
}

test('B132 B136 B137: names are not truncated, hashed or case-folded', async (t) => {
  const release = await assertDistinctKeys(await redisContext(t), [
    // Pairs with the same CRC-32.
    ...['plumless', 'buckeroo', 'codding', 'gnu'],
    ...[64, 65, 192, 193, 1000, 1023, 1024].map((length) => 'k'.repeat(length)),
    '😀'.repeat(256),
    ...['Job', 'job', 'job ', ' job', 'jöb', 'jo\u0308b', 'straße', 'strasse', 'ß'.repeat(33), 'ß'.repeat(34)],
  ])
  await release()
})

test('B159 B184: special characters and shared prefixes have no special meaning in names', async (t) => {
  const redis = await redisContext(t)
  const release = await assertDistinctKeys(redis, [
    ...[
      'a',
      'a/',
      'a/b',
      'a//b',
      'ab',
      'a/1',
      'a:b',
      'a\u0000',
      'a*',
      'a%',
      'a%2A',
      'a_',
      'a[',
      'a[b]',
      'a?',
      'a\\',
      '*',
    ],
    ...[
      '/',
      '.',
      '..',
      '../..',
      'zookeeper',
      '\u0000',
      '\u0099',
      '\n',
      '\r\n',
      '😀',
      '{x}',
      '{x}a',
      '%7Bx%7D',
      '__proto__',
      ' ',
    ],
  ])
  const leases = await redis.leases()
  const under = async (prefix: string) => {
    const names: string[] = []
    for await (const { key } of leases.list(prefix)) names.push(key)
    return names
  }
  assert.deepEqual(await under('a/'), ['a/', 'a//b', 'a/1', 'a/b'])
  for (const prefix of ['a*', 'a?', 'a\\', '{x', '\r']) {
    const found = await under(prefix)
    assert.ok(found.length > 0 && found.every((name) => name.startsWith(prefix)), `${prefix}: ${found}`)
  }
  assert.deepEqual(await under('a[b'), ['a[b]'])
  // Freeing similarly named keys must not let this waiter acquire its key.
  const contender = await redis.contender()
  const refused = assert.rejects(contender.leases.acquire('a/b', { waitMs: 300 }), { code: 'ERR_LEASE_HELD' })
  for (const key of ['a', 'a/', 'a/1', 'ab']) await leases.revoke(key, { force: true })
  await refused
  await release()
})
