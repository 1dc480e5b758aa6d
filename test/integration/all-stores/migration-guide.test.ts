/** Runs each mapping of docs/guides/migrating.md beside the library that it replaces. */
import assert from 'node:assert/strict'
import { once } from 'node:events'
import { createRequire } from 'node:module'
import { after, describe, test } from 'node:test'
import { setTimeout as delay } from 'node:timers/promises'
import { Redis } from 'ioredis'
import { createClient } from 'redis'
import { connect } from '../../../src/connect/index.js'
import { createLeases } from '../../../src/index.js'
import { schedule } from '../../../src/jobs/schedule/index.js'
import { redisStore } from '../../../src/stores/redis.js'
import { tcpProxy } from '../../../src/verification/faults/index.js'
import { openPool } from '../../support/postgres/table.js'
import { postgresServer } from '../../support/servers/postgres.js'
import { redisServer } from '../../support/servers/redis.js'

const require = createRequire(new URL('../../../../tools/consumers/', import.meta.url))
const { default: Redlock, ExecutionError } = require('redlock')
const { Mutex, MultiSemaphore, Semaphore, TimeoutError } = require('redis-semaphore')
const { RedlockMultiSemaphore, RedlockMutex, RedlockSemaphore } = require('redis-semaphore')

const TTL = 2_000
const [postgres, ...servers] = await Promise.all([postgresServer(), redisServer(), redisServer(), redisServer()])
const clients = servers.map(({ port }) => new Redis(port, '127.0.0.1'))
const urls = servers.map(({ port }) => `redis://127.0.0.1:${port}?trust-restart=yes`)
const [redis] = clients
const redlock = new Redlock([redis], { automaticExtensionThreshold: TTL * 0.7 })
const leases = await connect(urls[0], { onWarning() {} })
const pool = openPool(postgres)
after(async () => {
  await Promise.all([leases.close(), pool.end()])
  for (const client of clients) client.disconnect()
  await Promise.all([postgres, ...servers].map((server) => server.end()))
})

const isFree = {
  redlock: (key) =>
    redlock
      .acquire([key], TTL, { retryCount: 0 })
      .then(Boolean, (error) => (error instanceof ExecutionError ? false : Promise.reject(error))),
  mutex: (key) => new Mutex(redis, key, { acquireAttemptsLimit: 1, refreshInterval: 0 }).tryAcquire(),
  holdfast: async (key) => (await leases.tryAcquire(key)) !== null,
}
async function holdMutex(key, options) {
  const mutex = new Mutex(redis, key, { lockTimeout: TTL, ...options })
  await mutex.acquire()
  return mutex
}

describe('Redis', { concurrency: true }, () => {
  test('a new server grants the old lock at once, and a lease only with trustRestart', async () => {
    for (const url of [urls[0].split('?')[0], `${postgres.url()}?locks=session`]) {
      const warnings = []
      await using wary = await connect(url, { onWarning: (warning) => warnings.push(warning) })
      await assert.rejects(wary.tryAcquire('new'), { code: 'ERR_LEASE_NOT_READY' })
      schedule(wary, 'new job', { cron: '* * * * * *', timeZone: 'UTC' }, () => {})
      await delay(TTL)
      assert.deepEqual(
        warnings.map(({ code }) => code),
        ['HOLDFAST_RESTART_GRACE'],
      )
      assert.match(warnings[0].message, /trust-restart=yes/)
    }
    // All three now hold the same name.
    for (const take of Object.values(isFree)) assert.equal(await take('new'), true)
  })

  for (const [library, name, expires, hold] of [
    ['redlock', 'acquire()', true, (key) => redlock.acquire([key], TTL)],
    ['mutex', 'refreshInterval: 0', true, (key) => holdMutex(key, { refreshInterval: 0 })],
    ['holdfast', 'heartbeat: false', true, (key) => leases.acquire(key, { ttlMs: TTL, heartbeat: false })],
    ['holdfast', 'maxHoldMs', true, (key) => leases.acquire(key, { ttlMs: TTL, maxHoldMs: TTL / 2 })],
    ['mutex', 'refreshInterval', false, (key) => holdMutex(key, { refreshInterval: TTL / 3 })],
    ['holdfast', 'a heartbeat', false, (key) => leases.acquire(key, { ttlMs: TTL })],
  ])
    test(`${library}, ${name}: a lock that is never released ${expires ? 'expires' : 'stays'}`, async () => {
      const lock = await hold(name)
      assert.equal(await isFree[library](name), false)
      await delay(2 * TTL)
      assert.equal(await isFree[library](name), expires)
      if (!expires) await lock.release()
    })

  test('a duration that is too long without a heartbeat names the alternative', () =>
    assert.rejects(leases.acquire('long', { ttlMs: 120_000, heartbeat: false }), /maxHoldMs/))

  for (const [library, keys, run] of [
    ['redlock', ['one'], (keys, work) => redlock.using(keys, TTL, work)],
    ['holdfast', ['one'], ([key], work) => leases.run(key, { ttlMs: TTL }, work)],
    ['redlock', ['a', 'b'], (keys, work) => redlock.using(keys, TTL, work)],
    ['holdfast', ['a', 'b'], (keys, work) => leases.runAll(keys, { ttlMs: TTL }, work)],
  ])
    test(`${library} renews ${keys} during a callback, and releases when it throws`, async () => {
      const work = async () => {
        await delay(1.2 * TTL)
        for (const key of keys) assert.equal(await isFree[library](key), false)
        throw new Error('the save failed')
      }
      await assert.rejects(run(keys, work), /the save failed/)
      for (const key of keys) assert.equal(await isFree[library](key), true)
    })

  test('renew() replaces extend() for the same duration only', async () => {
    const lock = await redlock.acquire(['extended'], 10_000)
    const lease = await leases.acquire('extended', { ttlMs: 10_000, heartbeat: false })
    await delay(TTL)
    await Promise.all([lock.extend(60_000), lease.renew()])
    assert.ok((await redis.pttl('extended')) > 10_000)
    const { remainingMs } = await leases.inspect('extended')
    assert.ok(remainingMs > 10_000 - TTL && remainingMs <= 10_000)
  })

  test('a wait ends by default in redlock, but only with waitMs in holdfast', async () => {
    await redlock.acquire(['busy'], 60_000)
    await holdMutex('busy', { lockTimeout: 60_000, refreshInterval: 0 })
    const lease = await leases.acquire('busy')
    const unlimited = leases.acquire('busy')
    await assert.rejects(redlock.acquire(['busy'], TTL), ExecutionError)
    await assert.rejects(holdMutex('busy', { acquireTimeout: 100 }), TimeoutError)
    await assert.rejects(leases.acquire('busy', { waitMs: 100 }), { name: 'AcquireTimeoutError' })
    await lease.release()
    assert.ok((await unlimited).held)
  })

  test('each library reports a lost lock', { timeout: 30_000 }, async () => {
    const lose = (signal, remove) => Promise.all([once(signal, 'abort'), remove()])
    const lost = new AbortController()
    await holdMutex('lost', { refreshInterval: 100, onLockLost: () => lost.abort() })
    await lose(lost.signal, () => redis.del('mutex:lost'))
    await assert.rejects(
      redlock.using(['lost'], TTL, { retryCount: 0 }, (signal) => lose(signal, () => redis.del('lost'))),
      ExecutionError,
    )
    const revoked = leases.run('lost', ({ signal }) => lose(signal, () => leases.revoke('lost', { force: true })))
    await assert.rejects(revoked, { name: 'LeaseLostError' })
  })

  test('semaphores admit the same callers', async () => {
    const options = { acquireAttemptsLimit: 1, refreshInterval: 0 }
    const semaphore = leases.semaphore('permits', { limit: 3 })
    await new MultiSemaphore(redis, 'permits', 3, 2, options).acquire()
    await semaphore.runMany(2, async () => {
      for (const expected of [true, false]) {
        assert.equal(await new Semaphore(redis, 'permits', 3, options).tryAcquire(), expected)
        assert.equal((await semaphore.tryAcquire()) !== null, expected)
      }
    })
  })

  test('semaphores on three servers admit the same callers', async () => {
    const options = { acquireAttemptsLimit: 1, refreshInterval: 0 }
    await using quorum = await connect(urls)
    const semaphore = quorum.semaphore('spread', { limit: 3 })
    await new RedlockMultiSemaphore(clients, 'spread', 3, 2, options).acquire()
    await semaphore.runMany(2, async () => {
      for (const expected of [true, false]) {
        assert.equal(await new RedlockSemaphore(clients, 'spread', 3, options).tryAcquire(), expected)
        assert.equal((await semaphore.tryAcquire()) !== null, expected)
      }
    })
  })

  test('RedlockMutex and a quorum with its plain key exclude each other', async () => {
    await using quorum = await connect(urls.map((url) => `${url}&plain-key=mutex:{key}`))
    const mutex = (options) => new RedlockMutex(clients, 'voted', { refreshInterval: 0, ...options })
    await quorum.run('voted', async () => assert.equal(await mutex({ acquireAttemptsLimit: 1 }).tryAcquire(), false))
    const old = mutex()
    await old.acquire()
    assert.equal(await quorum.tryAcquire('voted'), null)
    await old.release()
    assert.ok((await quorum.acquire('voted', { waitMs: 8_000 })).held)
  })

  test('another client takes over a lock', async () => {
    const { identifier } = await holdMutex('passed', { lockTimeout: 60_000, refreshInterval: 0 })
    await (await holdMutex('passed', { identifier, acquiredExternally: true })).release()
    await using other = await connect(urls[0])
    await (await other.adopt(await (await leases.acquire('passed')).detach())).release()
    assert.deepEqual([await isFree.mutex('passed'), await isFree.holdfast('passed')], [true, true])
  })

  test('a waiter can ask the holder to stop', async () => {
    const lease = await leases.acquire('upload')
    lease.signal.addEventListener('abort', () => lease.release())
    await leases.revoke('upload')
    await leases.run('upload', { waitMs: 8_000 }, () => assert.equal(lease.signal.reason.reason, 'revoked'))
  })

  test('the intermediate version excludes the old one and the new one, on three servers', async () => {
    await using quorum = await connect(urls)
    const old = new Redlock(clients, { retryCount: 0 })
    await old.using(['both'], 30_000, () =>
      quorum.run('both', async () => {
        await assert.rejects(old.acquire(['both'], TTL), ExecutionError)
        assert.equal(await quorum.tryAcquire('both'), null)
      }),
    )
  })

  test('a keyPrefix is refused, unless a prefix or a namespace is set', async () => {
    const address = { host: '127.0.0.1', port: servers[0].port }
    const prefixed = new Redis({ ...address, lazyConnect: true, keyPrefix: 'prod:' })
    for (const [client, prefix, namespace, isRefused] of [
      [redis, undefined, undefined, false],
      [prefixed, undefined, undefined, true],
      [createClient({ socket: address, keyPrefix: 'prod:' }), undefined, undefined, true],
      [prefixed, 'holdfast', undefined, false],
      [prefixed, undefined, 'prod', false],
    ]) {
      await using own = createLeases(redisStore(client, { trustRestart: true, prefix }), { namespace })
      const message = /keyPrefix "prod:".*prefix: 'holdfast'/
      for (const call of [() => own.run('k', () => {}), () => own.once('job', { slot: 'a' }, () => {})])
        await (isRefused ? assert.rejects(call, { code: 'ERR_LEASE_UNSAFE', message }) : call())
    }
  })
})

const SESSION = `${postgres.url()}?locks=session&trust-restart=yes`
const TABLE = `${postgres.url()}?locks=table&holdfast-schema=tables`

for (const [name, url] of Object.entries({ Redis: urls[0], 'a quorum': urls, 'a table': TABLE }))
  test(`on ${name}, any client can release a lock by its owner, and spares the next one`, async () => {
    await using holder = await connect(url)
    await using other = await connect(url)
    const hold = (label) => holder.run(name, { label, minHoldMs: 120_000, waitMs: 5_000 }, () => {})
    await hold('cart-1')
    const { label, fence } = await other.inspect(name)
    assert.equal(label, 'cart-1')
    assert.equal((await other.revoke(name, { force: true, fence })).kind, 'freed')
    await hold('cart-2')
    assert.equal((await other.revoke(name, { force: true, fence })).kind, 'absent')
    assert.equal(await other.tryAcquire(name), null)
  })

test('a revocation by token reaches a permit on session locks, from a heartbeat thread at 60 ms', async (t) => {
  const proxy = await tcpProxy({ port: postgres.port, latencyMs: 60 })
  t.after(() => proxy.close())
  await using holder = await connect(SESSION)
  await using other = await connect(SESSION.replace(`:${postgres.port}`, `:${proxy.port}`), { heartbeat: 'thread' })
  const permit = await holder.semaphore('named', { limit: 2 }).acquire()
  const revoke = async (fence) => [(await other.revoke(permit.key, { force: true, fence })).kind, permit.held]
  assert.deepEqual(await revoke(permit.fence - 1n), ['absent', true])
  assert.deepEqual(await revoke(permit.fence), ['freed', false])
})

async function transaction(work) {
  const client = await pool.connect()
  try {
    await client.query('begin')
    await work(client)
    await client.query('commit')
  } finally {
    client.release(true)
  }
}

for (const [name, url] of Object.entries({ 'session locks': SESSION, 'a table': TABLE })) {
  test(`${name}: a lease and an advisory lock exclude each other only when nested`, async () => {
    await using own = await connect(url)
    await transaction(async (client) => {
      await client.query('select pg_advisory_lock(479341)')
      await own.run('479341', { waitMs: 0 }, async () => {
        assert.equal((await pool.query('select pg_try_advisory_lock(479341) as won')).rows[0].won, false)
        assert.equal(await own.tryAcquire('479341'), null)
      })
    })
  })

  test(`${name}: a lease replaces a transaction lock only from outside the transaction`, async () => {
    await using own = await connect(url)
    const read = async (client) => (await client.query('select n from counter')).rows[0].n
    /** The first caller commits when the second has read the counter, or after `patienceMs`. */
    async function countTwice(protect, patienceMs) {
      await pool.query('drop table if exists counter; create table counter as select 0 as n')
      const bothRead = new AbortController()
      let reads = 0
      const increment = async (client) => {
        const n = await read(client)
        if (++reads === 2) bothRead.abort()
        await client.query('update counter set n = $1', [n + 1])
      }
      const linger = () => delay(patienceMs, null, bothRead).catch(() => {})
      await Promise.all([1, 2].map(() => protect(increment, linger)))
      return read(pool)
    }
    const old = (work, linger) =>
      transaction((tx) =>
        tx
          .query('select pg_advisory_xact_lock(1)')
          .then(() => work(tx))
          .then(linger),
      )
    const outside = (work, linger) => own.run('n', () => transaction((tx) => work(tx).then(linger)))
    const inside = (work, linger) => transaction((tx) => own.run('n', () => work(tx)).then(linger))
    assert.deepEqual(
      [await countTwice(old, 300), await countTwice(outside, 300), await countTwice(inside, 20_000)],
      [2, 2, 1],
    )
  })
}
